// JSON that keeps 64-bit integers exact. The built-in parser rounds those beyond 2^53.

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Returns 128 random bits in hex. `crypto.randomUUID` does not exist on pages without TLS. */
export function randomId() {
  const words = crypto.getRandomValues(new Uint32Array(4));
  return Array.from(words, (word) => word.toString(16).padStart(8, "0")).join("");
}

/**
 * Returns the size of a text in UTF-8.
 * @param {string | undefined} text
 */
export function countBytes(text) {
  return new TextEncoder().encode(text).length;
}

/**
 * Parses JSON. An integer that a `number` cannot hold becomes a `bigint`.
 * @param {string} text
 * @returns {unknown}
 */
export function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const mark = randomId();
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${mark}${token}"` : token,
  );
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value,
  );
}

/**
 * Encodes a value, and a `bigint` as an integer. Returns `undefined` for `undefined`.
 * @param {unknown} value
 * @returns {string | undefined}
 * @throws {TypeError} for a value whose content the built-in encoder would lose.
 */
export function stringify(value) {
  let mark = "";
  const text = JSON.stringify(value, function (key, part) {
    // `part` is the result of `toJSON`, which is null for an invalid date.
    const original = this[key];
    const isMethod = typeof part === "function" && key !== "" && !Array.isArray(this);
    if ((isLost(part) && !isMethod) || (part === null && tagOf(original) === "Date")) {
      throw new TypeError(`JSON cannot represent ${String(original)}`);
    }
    if (typeof part !== "bigint") return part;
    mark ||= randomId();
    return mark + part;
  });
  return mark ? text.replace(new RegExp(`"${mark}(-?\\d+)"`, "g"), "$1") : text;
}

/**
 * Returns whether JSON would have `null`, nothing or a meaningless object in the place of `value`.
 * @param {unknown} value
 */
function isLost(value) {
  if (typeof value === "number") return !Number.isFinite(value);
  if (typeof value !== "object" || value === null) return typeof value === "function" || typeof value === "symbol";
  if (/^(Object|Array|String|Number|Boolean)$/.test(tagOf(value))) return false;
  // Built-in classes keep their content outside of their properties.
  return Symbol.iterator in value || value instanceof Blob || Object.keys(value).length === 0;
}

/** @param {unknown} value */
function tagOf(value) {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
