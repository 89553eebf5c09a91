// Opens questions and forms in the dialog, and submits them without leaving the page.
/* global ROOT, all, byId, create, on, recall, remember, toast */
{
  const PREVIEW_DELAY_MS = 200;
  const ANSWER_TIMEOUT_MS = 60000;
  const NO_ANSWER = "The node did not answer, so the result is unknown. Sending this form again starts nothing twice.";
  const dialog = /** @type {HTMLDialogElement} */ (byId("dialog"));
  /** The address of the open form. */
  let opened = "";
  let previewTimer = 0;
  /**
   * Closed forms with unsent input. Each keeps the version and the idempotency key that it was opened with.
   * @type {Map<string, Element>}
   */
  const unsent = new Map();
  const SIGNED_OUT = "Your session has ended. Sign in again in another tab, and continue here.";
  let isSignedOut = false;

  // A reload leads to the sign-in, but would discard unsent input.
  document.addEventListener("session:ended", () => {
    if (!unsent.size) location.reload();
    else if (!isSignedOut) complain(all("dialog[open] form")[0] ?? dialog, SIGNED_OUT);
    isSignedOut = true;
  });
  document.addEventListener("live:restart", () => (isSignedOut = false));

  /**
   * @param {string} url
   * @param {URLSearchParams} [body]
   */
  const request = async (url, body) => {
    const options = { headers: { "x-abide-fragment": "1" }, signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) };
    const response = await fetch(url, { ...options, method: body ? "POST" : "GET", body });
    if (response.redirected || response.status === 401) {
      document.dispatchEvent(new Event("session:ended"));
      throw new Error(SIGNED_OUT);
    }
    isSignedOut = false;
    return response;
  };

  /** @param {Response} response */
  const panelOf = async (response) => {
    const panel = create("template", { innerHTML: await response.text() }).content.querySelector(".panel");
    if (!panel) throw new Error(`unexpected response ${response.status}`);
    return panel;
  };

  /**
   * @param {HTMLElement} form
   * @param {HTMLElement | null} [button]
   */
  const valuesOf = (form, button) => {
    const values = new FormData(/** @type {HTMLFormElement} */ (form), button);
    return new URLSearchParams([...values].map(([name, value]) => [name, String(value)]));
  };

  const controls = () => /** @type {HTMLInputElement[]} */ (all("label > [name]", dialog));

  /** @param {URLSearchParams} values */
  const inputName = (values) => `input-${values.get("service")}/${values.get("handler")}`;

  /** @param {Element} panel */
  const show = (panel) => {
    dialog.replaceChildren(panel);
    if (!dialog.open) dialog.showModal();
    document.dispatchEvent(new Event("live:times"));
    // A question focuses its harmless answer.
    (all("[aria-invalid]", dialog)[0] ?? controls()[0] ?? all("footer a", dialog)[0]).focus();
    document.getElementById("answer")?.scrollIntoView({ block: "nearest" });
  };

  /** @param {HTMLElement} form */
  const updateCurl = async (form) => {
    const values = valuesOf(form);
    remember("sessionStorage", inputName(values), values.toString());
    values.set("order", "preview");
    const timer = previewTimer;
    const panel = await request(`${ROOT}/do`, values).then(panelOf).catch(() => null);
    const line = panel?.querySelector("#curl");
    if (line && timer === previewTimer) form.querySelector("#curl")?.replaceWith(line);
  };

  const restoreLastCall = () => {
    const [form] = all("form:has(#curl)", dialog);
    const last = new URLSearchParams(form && recall("sessionStorage", inputName(valuesOf(form))));
    if (!last.size) return;
    // The page of an object supplies its own key.
    if (valuesOf(form).get("key")) last.delete("key");
    for (const control of controls()) control.value = last.get(control.name) ?? control.value;
    void updateCurl(form);
  };

  /**
   * @param {HTMLElement} form
   * @param {string} text
   */
  const complain = (form, text) => {
    if (form.matches("dialog[open] form")) unsent.set(opened, form);
    for (const outdated of all(".notice.bad, #answer", form)) outdated.remove();
    const fields = form.checkVisibility() && form.querySelector(".fields");
    if (fields) fields.prepend(create("p", { className: "notice bad", role: "alert", textContent: text }));
    else toast(text);
  };

  /**
   * Sends a form. Returns whether the browser is leaving the page.
   * @param {HTMLElement} form
   * @param {URLSearchParams} values
   */
  const submit = async (form, values) => {
    const address = dialog.contains(form) ? opened : "";
    const wasInDialog = dialog.contains(form);
    const response = await request(`${ROOT}/do`, values);
    if (!response.ok || !response.headers.get("content-type")?.includes("json")) {
      const panel = await panelOf(response);
      // The node could not render the form again, so this one keeps the input and the idempotency key.
      const error = address && panel.matches(".message") && panel.querySelector(".notice")?.textContent;
      if (error) {
        complain(form, error);
        return false;
      }
      // A long action shows its progress and submits its next part, until the user closes the dialog.
      const progress = response.ok && panel.querySelector("[data-continue]");
      if (progress && wasInDialog && !form.matches("dialog[open] form")) {
        if (address) unsent.set(address, panel);
        toast(`Stopped. ${progress.textContent}`);
        document.dispatchEvent(new Event("live:acted"));
        return false;
      }
      show(panel);
      if (response.ok) unsent.delete(address);
      else if (address) unsent.set(address, panel);
      opened = address;
      if (progress) /** @type {HTMLFormElement} */ (panel).requestSubmit();
      return false;
    }
    const { message, next } = /** @type {{message: string, next: string | null}} */ (await response.json());
    unsent.delete(address);
    if (dialog.contains(form)) dialog.close();
    for (const other of document.forms) if (other === form || other.closest("main")) other.reset();
    // A form that is a page of its own returns to the page that opened it.
    if (next || form.matches("main .panel")) {
      location.assign(next ? ROOT + next.slice("/ui".length) : (form.querySelector("a")?.href ?? ROOT));
      return true;
    }
    toast(message);
    document.dispatchEvent(new Event("live:acted"));
    return false;
  };

  // The second click of a double click could hit a new form with a new idempotency key, or another row.
  on("click", "button, .button", (_, event) => {
    if (event.detail > 1) event.preventDefault();
  });
  on("keydown", "input, button, a", (_, event) => {
    if (event.repeat && event.key === "Enter") event.preventDefault();
  });

  on("click", "a[data-panel]", async (link, event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    const address = link.getAttribute("href") ?? "";
    link.ariaBusy = "true";
    try {
      const kept = unsent.get(address);
      show(kept ?? (await request(address).then(panelOf)));
      opened = address;
      if (!kept) restoreLastCall();
    } catch {
      toast(isSignedOut ? SIGNED_OUT : "Couldn't open the form, because the node did not answer.");
    }
    link.ariaBusy = null;
  });

  on("submit", "form[action$='/ui/do']", async (form, event) => {
    event.preventDefault();
    if (form.ariaBusy) return;
    form.ariaBusy = "true";
    try {
      if (await submit(form, valuesOf(form, event.submitter))) return;
    } catch {
      complain(form, isSignedOut ? SIGNED_OUT : NO_ANSWER);
    }
    form.ariaBusy = null;
  });

  on("input", "dialog form", (form) => {
    unsent.set(opened, form);
    clearTimeout(previewTimer);
    if (form.querySelector("#curl")) previewTimer = window.setTimeout(() => updateCurl(form), PREVIEW_DELAY_MS);
  });

  on("click", "dialog [data-close]", (link, event) => {
    event.preventDefault();
    // The button in the footer discards the input. Escape, the cross and a click outside keep it.
    if (link.closest("footer")) unsent.delete(opened);
    dialog.close();
  });
  on("mousedown", "dialog", (_, event) => {
    if (event.target === dialog && event.detail === 1) dialog.close();
  });
  // The browser's back button can restore a page with a busy form.
  addEventListener("pageshow", (event) => event.persisted && location.reload());
}
