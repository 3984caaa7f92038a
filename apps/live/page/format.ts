// Formatting of identifiers and quantities.

export const short = (id: string) => id.slice(0, 8);

export const ms = (value: number) => `${value.toFixed(value < 10 ? 1 : 0)}\u00a0ms`;

export const duration = (millis: number) => (millis < 1000 ? ms(millis) : `${(millis / 1000).toFixed(1)}\u00a0s`);

export const count = (n: number, noun: string) => `${n} ${noun}${n === 1 ? "" : "s"}`;

export const list = (items: string[]) => new Intl.ListFormat("en-GB").format(items);

export function bytes(n: number): string {
  const unit = Math.min(4, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  return `${(n / 1024 ** unit).toFixed(unit ? 1 : 0)}\u00a0${["B", "KiB", "MiB", "GiB", "TiB"][unit]}`;
}

// sharedDigits returns the length of the longest prefix that id shares with one of keys.
export function sharedDigits(id: string, keys: string[]): number {
  let length = 0;
  while (length < id.length && keys.some((key) => key.startsWith(id.slice(0, length + 1)))) {
    length++;
  }
  return length;
}
