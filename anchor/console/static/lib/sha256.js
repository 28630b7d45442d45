// SHA-256 (FIPS 180-4). Without TLS, the browser offers its own only on localhost.

const PRIMES = [];
for (let number = 2; PRIMES.length < 64; number++) {
  if (PRIMES.every((prime) => number % prime)) PRIMES.push(number);
}
const fraction = (root) => Math.floor((root % 1) * 2 ** 32);
const INITIAL = PRIMES.slice(0, 8).map((prime) => fraction(Math.sqrt(prime)));
const CONSTANTS = PRIMES.map((prime) => fraction(Math.cbrt(prime)));
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));

/** Return the digest of bytes in hexadecimal. */
export function sha256(bytes) {
  const padded = new Uint8Array(64 * Math.ceil((bytes.length + 9) / 64));
  const view = new DataView(padded.buffer);
  padded.set(bytes);
  padded[bytes.length] = 0x80;
  view.setBigUint64(padded.length - 8, BigInt(8 * bytes.length));
  const [state, words] = [Uint32Array.from(INITIAL), new Int32Array(64)];
  for (let start = 0; start < padded.length; start += 64) {
    let [a, b, c, d, e, f, g, h] = state;
    for (let round = 0; round < 64; round++) {
      words[round] = round < 16 ? view.getInt32(start + 4 * round) : scheduled(words, round);
      const first = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + ((e & f) ^ (~e & g)) +
        CONSTANTS[round] + words[round];
      const second = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
      [h, g, f, e, d, c, b, a] = [g, f, e, (d + first) | 0, c, b, a, (first + second) | 0];
    }
    [a, b, c, d, e, f, g, h].forEach((word, index) => (state[index] += word));
  }
  return Array.from(state, (word) => word.toString(16).padStart(8, "0")).join("");
}

function scheduled(words, round) {
  const [x, y] = [words[round - 15], words[round - 2]];
  return words[round - 16] + (rotate(x, 7) ^ rotate(x, 18) ^ (x >>> 3)) +
    words[round - 7] + (rotate(y, 17) ^ rotate(y, 19) ^ (y >>> 10));
}
