// Sends a batch, and repeats the items that have no final result.

import { AbideError, OutcomeUnknownError, errorOf, isTransient } from "./errors.js";
import { afterLostAttempt } from "./http.js";
import { randomId, stringify } from "./json.js";

/** @import { Transport } from "./http.js" */
/** @import { BatchItem, IngressRequest, ItemResponse } from "./types.js" */

/**
 * @param {Transport} transport
 * @param {IngressRequest} request Its idempotency key is the prefix of the items' default keys.
 * @param {readonly BatchItem<unknown>[]} parts
 */
export async function runBatch(transport, { idempotencyKey: prefix = randomId(), ...head }, parts) {
  const entries = parts.map((part, position) => ({
    item: { ...part, idempotencyKey: part.idempotencyKey ?? `${prefix}-${position}` },
    outcome: { value: /** @type {unknown} */ (undefined), error: /** @type {AbideError | undefined} */ (undefined) },
  }));
  let open = entries;
  /** @type {AbideError | undefined} */
  let retryCause;
  const encode = () => stringify(open.map(({ item }) => item));
  /** @type {IngressRequest} */
  const request = { ...head, body: encode() };

  request.onResult = (results, mayHaveRun) => {
    if (!Array.isArray(results) || results.length !== open.length) {
      throw new OutcomeUnknownError("the response lacks the result of an item", { status: 200 });
    }
    retryCause = undefined;
    open = open.filter(({ item, outcome }, position) => {
      /** @type {ItemResponse} */
      const result = results[position];
      if (!result.error) {
        outcome.value = "output" in result ? result.output : result;
        outcome.error = undefined;
        return false;
      }
      const error = errorOf(result.error, { ...result, status: result.error.code });
      outcome.error = mayHaveRun ? afterLostAttempt(error, item) : error;
      // Without room on disk, a retry of the later items would overtake this one.
      if (!isTransient(error) && !(result.error.code === 507 && result.error.source === "ingress")) return false;
      // The transport must learn of an unknown outcome, because a later refusal does not disprove it.
      if (!retryCause || error instanceof OutcomeUnknownError) retryCause = error;
      return true;
    });
    request.body = encode();
    if (retryCause) throw retryCause;
  };

  try {
    await transport.request(request);
  } catch (error) {
    if (!(error instanceof AbideError)) throw error;
    if (error !== retryCause) for (const { outcome } of open) outcome.error = error;
  }
  return entries.map(({ item, outcome: { value, error } }) => ({ value, error: error && withKey(error, item) }));
}

/**
 * Returns a copy with the item's key, because the items of a failed request share one error.
 * @param {AbideError} error
 * @param {BatchItem<unknown>} item
 * @returns {AbideError}
 */
function withKey(error, { idempotencyKey }) {
  const ErrorClass = /** @type {typeof AbideError} */ (error.constructor);
  return Object.assign(new ErrorClass(error.message, error), error, { idempotencyKey });
}
