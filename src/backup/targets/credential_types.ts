/** Types for object store credentials, and access to the environment variables that supply them. */
export type Environment = Readonly<Record<string, string | undefined>>;

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
  /** The wall-clock expiry time, or undefined if the credentials do not expire. */
  readonly expiresMs?: number | undefined;
}

/** Reads an environment variable, treating an empty value as unset. */
export const envValue = (env: Environment, name: string): string | undefined =>
  env[name]?.trim() || undefined;

export const makeCredentials = (
  accessKeyId: string,
  secretAccessKey: string,
  sessionToken: string | undefined,
): S3Credentials => ({ accessKeyId, secretAccessKey, ...(sessionToken !== undefined && { sessionToken }) });
