/** `kvorum/express-rate-limit` */
export {};
