/**
 * Lets a message name what its reader can set: an option in a program, and a flag under the `kvorum` command.
 * A message that travels to another process names the option, and the command adds its flag as advice.
 */
let isCommand = false;

export function spellAsFlags(): void {
  isCommand = true;
}

export const spelled = (option: string, flag: string): string => (isCommand ? flag : option);

/** A program may have no call at hand in a member that runs, so it learns of the command too. */
export const removalOf = (id: number): string =>
  `${spelled(`server.removeMember(${id}), or `, '')}"kvorum member remove ${id}"`;
