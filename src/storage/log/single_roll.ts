/**
 * Ends the last segment of a log whose entries are all flushed, so that a cut can free it too. It does so
 * once for each last index: another roll would only replace an empty segment.
 */
export interface RollableLog {
  lastIndex(): number;
  roll(): Promise<void>;
}

export class SingleRoll {
  #rolledIndex: number | undefined;

  /** Returns undefined if no roll is due. */
  start(log: RollableLog, flushedIndex: number): Promise<void> | undefined {
    if (flushedIndex !== log.lastIndex() || flushedIndex === this.#rolledIndex) return undefined;
    this.#rolledIndex = flushedIndex;
    return log.roll();
  }
}
