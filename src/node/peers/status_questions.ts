/**
 * Questions of one node to another that are younger than release 0.1.0. They go in the body of a status request, which that release ignores: it answers with its status.
 *
 *     question := { NAME: ... }          answer := { NAME: ... }          JSON
 *
 * So a new call between nodes needs no new operation: whoever asks tells by the missing NAME that the other node does not know the question.
 */
import * as z from 'zod';
import { KvError } from '../../errors.ts';
import { decodeJson } from '../../wire/peer_codec.ts';

const questionSchema = z.record(z.string(), z.unknown());

/** Hands a question to who answers its name. @throws KvError PROTOCOL */
export async function answerQuestion(
  body: Uint8Array,
  answers: Readonly<Record<string, (body: Uint8Array) => Promise<Uint8Array>>>,
): Promise<Uint8Array> {
  const { success, data } = questionSchema.safeParse(decodeJson(body));
  const name = success ? Object.keys(answers).find((known) => Object.hasOwn(data, known)) : undefined;
  if (name === undefined)
    throw new KvError('PROTOCOL', 'a node asks something that this release does not know');
  return answers[name]!(body);
}
