/** The child's side of protocol.ts: takes a section's steps when the parent asks for them. */
import { type ChildResponse, REPORT_STEP, requestSchema } from './protocol.ts';
import type { Section } from './section.ts';

function sendToParent(message: ChildResponse): void {
  process.send?.(message);
}

function reportFailure(error: unknown): void {
  sendToParent({ failed: error instanceof Error ? (error.stack ?? error.message) : String(error) });
}

export async function serveSection(create: () => Promise<Section>): Promise<void> {
  process.on('disconnect', () => process.exit());
  try {
    const section = await create();
    process.on('message', (message) => {
      const { step } = requestSchema.parse(message);
      const work = async (): Promise<void> => {
        if (step !== REPORT_STEP) {
          await section.step(step);
          sendToParent({ done: step });
          return;
        }
        await section.close();
        sendToParent({ results: [...section.results()] });
      };
      work().catch(reportFailure);
    });
    sendToParent({ plan: [...section.plan] });
  } catch (error) {
    reportFailure(error);
  }
}
