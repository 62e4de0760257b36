/** A logger that records its lines, for tests that check log output. */
import type { LogFields, Logger } from '../../src/foundation/observability/logger.ts';

export interface RecordedLine {
  readonly level: 'debug' | 'info' | 'warn' | 'error';
  readonly message: string;
  readonly facts: LogFields | undefined;
}

export class RecordedLogger implements Logger {
  readonly lines: RecordedLine[] = [];

  /** Returns the messages logged at a level, oldest first. */
  messagesAt(level: RecordedLine['level']): string[] {
    return this.lines.filter((line) => line.level === level).map(({ message }) => message);
  }

  debug(message: string, facts?: LogFields): void {
    this.lines.push({ level: 'debug', message, facts });
  }
  info(message: string, facts?: LogFields): void {
    this.lines.push({ level: 'info', message, facts });
  }
  warn(message: string, facts?: LogFields): void {
    this.lines.push({ level: 'warn', message, facts });
  }
  error(message: string, facts?: LogFields): void {
    this.lines.push({ level: 'error', message, facts });
  }
}
