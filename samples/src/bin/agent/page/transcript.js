// Shows the events of an agent.

import { element } from "./dom.js";

/** @typedef {{ name: string, arguments: string }} ToolCall */
/**
 * @typedef {"stopped" | { question: string } | { text: string } | { discard: number } | { call: ToolCall }
 *   | { outcome: string } | { failed: string }} AgentEvent
 */

/** @param {ToolCall} call */
export function describe(call) {
  return `${call.name} ${call.arguments}`;
}

export class Transcript {
  #root;
  /** The paragraph that the model is writing. Each piece is one of its nodes. @type {HTMLElement | undefined} */
  #answer;
  /** The places for the outcomes of calls, oldest first. @type {HTMLElement[]} */
  #pending = [];

  /** @param {HTMLElement} root */
  constructor(root) {
    this.#root = root;
  }

  /** @param {AgentEvent} event */
  add(event) {
    if (event === "stopped") {
      this.#append(element("p", "stopped", "Stopped."));
    } else if ("text" in event) {
      this.#answer ??= this.#append(element("p", "answer"));
      this.#answer.append(event.text);
    } else if ("discard" in event) {
      for (let count = 0; count < event.discard; count++) this.#answer?.lastChild?.remove();
    } else if ("question" in event) {
      // An operator's kill leaves calls without an outcome.
      for (const outcome of this.#pending.splice(0)) outcome.textContent = "No result.";
      this.#append(element("p", "question", event.question));
    } else if ("call" in event) {
      const outcome = element("p", "", "Waiting…");
      this.#append(element("div", "call")).append(element("code", "", describe(event.call)), outcome);
      this.#pending.push(outcome);
    } else if ("outcome" in event) {
      this.#pending.shift()?.replaceChildren(event.outcome);
    } else {
      this.#append(element("p", "failed", `The answer failed: ${event.failed}`));
    }
  }

  /** @param {HTMLElement} part */
  #append(part) {
    this.#answer = undefined;
    return this.#root.appendChild(part);
  }
}
