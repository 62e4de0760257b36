/** Draws JSON numbers in every spelling, and compares them by exact arithmetic. */
import type { SeededRandom } from './random.ts';

const KNOWN = [
  ...['9007199254740993', '12345678901234567890', '1.10', '1e3', '1e400', '1e-400', '-0', '-0.0'],
  ...['0.1000000000000000055', '9007199254740993.0', '9007199254740990.5', '1.0000000000000000001'],
  ...['1234567890123456789e0', '7.0', '1E+2', '0e999', '0.30000000000000004', '5e-324', '3e-324'],
];

/** Returns the known hard cases, and `count` random numbers. */
export function drawNumbers(random: SeededRandom, count: number): string[] {
  const digits = (length: number): string => Array.from({ length }, () => random.below(10)).join('');
  const draw = (): string => {
    const whole = random.chance(0.2)
      ? '0'
      : 1 + random.below(9) + digits(random.pick([0, 2, 7, 14, 15, 16, 18]));
    const fraction = random.pick(['', '', '.0', `.${digits(2)}`, `.${digits(9)}`, `.${'0'.repeat(19)}1`]);
    const exponent = random.pick(['', '', '', 'e0', 'E+2', 'e-3', `e${random.below(700) - 350}`]);
    return random.pick(['', '', '-']) + whole + fraction + exponent;
  };
  return [...new Set([...KNOWN, ...Array.from({ length: count }, draw)])];
}

/** Returns the number times 10^1200. */
function scaled(text: string): bigint {
  const [mantissa = '', exponent = '0'] = text.split(/e/i);
  const [whole = '', fraction = ''] = mantissa.split('.');
  return BigInt(whole + fraction) * 10n ** BigInt(1_200 + Number(exponent) - fraction.length);
}

export const isSameNumber = (a: string, b: string): boolean => scaled(a) === scaled(b);

/** Whether JavaScript writes the same number back. */
export const survivesDouble = (text: string): boolean =>
  Number.isFinite(Number(text)) && isSameNumber(text, String(Number(text)));
