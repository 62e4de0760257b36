/**
 * The features that older releases cannot handle, each with the feature level that introduced it.
 *
 * Levels are integers. Release 0.1.0 reports none and counts as level 0. Every release that adds a feature
 * here increments `SUPPORTED_LEVEL`. feature_gate.ts blocks a feature until all members support it.
 *
 * Invariant: a feature is never removed from the table, and its level never changes.
 */

/** The highest feature level that this release supports. */
export const SUPPORTED_LEVEL = 2;

interface FeatureSpec {
  /** The first level that supports the feature. */
  readonly since: number;
  /** A description of the feature, used as the subject of error messages. */
  readonly what: string;
  /**
   * True if the feature persists commands or records. Its first use then rules out a downgrade, so the
   * cluster's level must be raised first. False if it only adds peer calls, which just need every member to
   * support them.
   */
  readonly isStored: boolean;
}

export const FEATURES = {
  actionRights: { since: 1, what: 'a role that grants an action of administration', isStored: true },
  peerPlaces: {
    since: 1,
    what: 'a member that others reach over NATS, or at several addresses',
    isStored: true,
  },
  writeFingerprints: { since: 2, what: 'the check of an Idempotency-Key for reuse', isStored: true },
} as const satisfies Record<string, FeatureSpec>;

export type Feature = keyof typeof FEATURES;

export const featureSpec = (feature: Feature): FeatureSpec => FEATURES[feature];
