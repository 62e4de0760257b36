/** The shop's HTTP routes. */
import { hash, timingSafeEqual } from 'node:crypto';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';
import { KvError } from 'kvorum';
import { KvorumRateLimitStore } from 'kvorum/express-rate-limit';
import { KvorumSessionStore } from 'kvorum/session';
import { z } from 'zod';
import { Customer, Month, Refusal, Search, Wish } from './shop.js';

export function webApp(store, shop, { secret, adminToken }) {
  const app = express();
  app.use(express.json());
  app.use(
    session({
      store: new KvorumSessionStore(store),
      secret,
      resave: false,
      saveUninitialized: false,
      cookie: { maxAge: 3_600_000, sameSite: 'strict' },
    }),
  );
  const logins = rateLimit({ store: new KvorumRateLimitStore(store, 'login'), windowMs: 60_000, limit: 10 });

  // A real shop would check a password here.
  app.post('/login', logins, (request, response, next) => {
    const { email } = Customer.parse(request.body);
    request.session.regenerate((error) => {
      if (error) return next(error);
      request.session.email = email;
      request.session.save((error) => (error ? next(error) : response.json({ email })));
    });
  });

  app.get('/stock', async (_request, response) => response.json(await shop.stock()));

  app.post('/orders', async (request, response) => {
    response.json(await shop.order(customerOf(request), Wish.parse(request.body)));
  });

  app.get('/orders', async (request, response) => {
    response.json(await shop.ordersOf(customerOf(request), Search.parse(request.query)));
  });

  function admin(request, _response, next) {
    if (!adminToken || !isSame(request.get('authorization') ?? '', `Bearer ${adminToken}`))
      throw new Refusal(401, 'this needs SHOP_ADMIN_TOKEN');
    next();
  }

  app.get('/sales/:month', admin, async (request, response) => {
    response.json(await shop.salesOf(Month.parse(request.params.month)));
  });

  app.put('/flags/:name', admin, async (request, response) => {
    const { value } = z.object({ value: z.boolean() }).parse(request.body);
    await shop.setFlag(request.params.name, value);
    response.json({ value });
  });

  app.use((error, _request, response, next) => {
    if (response.headersSent) return next(error);
    const status = statusOf(error);
    if (status >= 500) console.error(error);
    response.status(status).json({ error: status >= 500 ? 'please try again' : error.message });
  });
  return app;
}

function customerOf(request) {
  if (!request.session.email) throw new Refusal(401, 'log in first');
  return request.session.email;
}

const isSame = (a, b) => timingSafeEqual(hash('sha256', a, 'buffer'), hash('sha256', b, 'buffer'));

function statusOf(error) {
  if (error instanceof z.ZodError) return 400;
  if (error instanceof KvError) return error.code === 'INVALID_ARGUMENT' ? 400 : 503;
  return error.status ?? 500;
}
