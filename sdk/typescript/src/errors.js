import { parse } from "./json.js";

/** @import { ErrorBody, ErrorFields } from "./types.js" */

/** The base class of the client's errors. */
export class AbideError extends Error {
  /** @override */
  name = "AbideError";

  /**
   * @param {string} message
   * @param {ErrorFields} fields
   */
  constructor(message, fields) {
    super(message, fields);
    /** The HTTP status or the code of the handler's error. It is 0 without a response. */
    this.status = fields.status;
    /** The platform's error code, such as `AB0433`. */
    this.code = fields.code;
    this.invocationId = fields.invocationId;
    /** The key of the request. A request with the same key has the same outcome. */
    this.idempotencyKey = fields.idempotencyKey;
    /** The seconds after which a retry may succeed. */
    this.retryAfter = fields.retryAfter;
    /** The position of the part that failed or was refused, from 0. */
    this.part = fields.part;
  }
}

/** The invocation failed. Its steps may have run. */
export class InvocationError extends AbideError {
  /** @override */
  name = "InvocationError";
  /**
   * The handler's own error, as serde encodes it.
   * @type {unknown}
   */
  detail;
  /**
   * The unique field whose new value another object has.
   * @type {string | undefined}
   */
  takenField;
  /** Whether the invocation ran and may have succeeded, but this caller may not receive its result. */
  isWithheld = this.code === "AB0435";
}

/** The request was refused and did not run. */
export class RefusedError extends AbideError {
  /** @override */
  name = "RefusedError";
}

/** The request may have run. Repeat it with `idempotencyKey` to learn its outcome. */
export class OutcomeUnknownError extends AbideError {
  /** @override */
  name = "OutcomeUnknownError";
}

/**
 * Classifies an error response. Responses of proxies have no `body`.
 * @param {ErrorBody | undefined} body
 * @param {ErrorFields} head
 * @returns {AbideError}
 */
export function errorOf(body, head) {
  const message = body?.message ?? `the response has the status ${head.status}`;
  const position = body?.metadata?.["abide.part"];
  const fields = { ...head, code: body?.abide_code, part: position === undefined ? undefined : Number(position) };
  if (body?.source === "invocation") {
    const error = new InvocationError(message, { ...fields, status: body.code });
    error.detail = parseIfValid(body.metadata?.["abide-error"]);
    error.takenField = body.metadata?.["abide.field"];
    return error;
  }
  const isUnavailable = body?.source === "ingress" && head.status !== 500 && head.status !== 504;
  return new (head.status < 500 || isUnavailable ? RefusedError : OutcomeUnknownError)(message, fields);
}

/**
 * @param {string | undefined} text
 * @returns {unknown}
 */
export function parseIfValid(text) {
  try {
    return parse(text ?? "");
  } catch {
    return undefined;
  }
}

/**
 * Refuses a request before it is sent.
 * @param {string} message
 */
export function invalid(message) {
  return new RefusedError(message, { status: 400, code: "AB0400" });
}

/**
 * Returns whether a retry may succeed.
 * @param {unknown} error
 * @returns {error is OutcomeUnknownError | RefusedError}
 */
export function isTransient(error) {
  if (error instanceof RefusedError) {
    // Some proxies lose the route of a node while it restarts. Their responses have no error code.
    return [408, 429, 503].includes(error.status) || (error.status === 404 && !error.code);
  }
  // A successful response that is not JSON would arrive again.
  return error instanceof OutcomeUnknownError && error.status !== 200;
}

/**
 * Returns whether an error of the live connection ends its subscriptions. A proxy may answer anything during an outage,
 * so only its refusals of the user or the list are final.
 * @param {AbideError} error
 */
export function endsSubscriptions(error) {
  return error.code ? !isTransient(error) : [401, 403, 413].includes(error.status);
}
