// Encodes the parts of a URL.

import { invalid } from "./errors.js";
import { stringify } from "./json.js";

/** @param {string[]} segments */
export function encodePath(segments) {
  const encoded = segments.map((segment) => {
    // URL parsers resolve `.` and `..` even if they are percent-encoded, so the request would reach another handler.
    if (typeof segment !== "string" || /^\.{0,2}$|\p{Cs}/u.test(segment)) {
      throw invalid(`a URL cannot carry the key or name ${stringify(segment)}`);
    }
    return `/${encodeURIComponent(segment)}`;
  });
  return encoded.join("");
}

/** @param {Record<string, string | string[] | undefined>} parameters An array repeats its parameter. */
export function encodeQuery(parameters) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : [value].flat().map((text) => `${name}=${encodeURIComponent(text)}`),
  );
  return pairs.length > 0 ? `?${pairs.join("&")}` : "";
}
