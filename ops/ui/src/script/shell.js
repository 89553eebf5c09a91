// Shortcuts, menus, copy buttons, the theme and the time zone.
/* global all, on, remember */
{
  const COPIED_MS = 1500;

  /** @param {Element | null} [kept] */
  const closeMenus = (kept) => {
    for (const menu of all(".menu[open]")) if (menu !== kept) menu.removeAttribute("open");
  };

  document.addEventListener("click", ({ target }) => {
    if (target instanceof Element) closeMenus(target.closest("a, button") ? null : target.closest(".menu"));
  });

  on("keydown", "*", (target, event) => {
    const isCommand = event.ctrlKey || event.metaKey;
    if (event.key === "Escape") closeMenus();
    if (event.key === "Enter" && isCommand && !event.repeat && target instanceof HTMLTextAreaElement) target.form?.requestSubmit();
    if ((event.key === "k" && isCommand) || (event.key === "/" && !target.matches("input, select, textarea"))) {
      event.preventDefault();
      all(".find input")[0].focus();
    }
  });

  on("click", ".copy", async (button) => {
    const source = /** @type {Element} */ (button.previousElementSibling);
    try {
      await navigator.clipboard.writeText(source.textContent ?? "");
    } catch {
      // Browsers offer the clipboard API only with TLS or on loopback.
      getSelection()?.selectAllChildren(source);
      if (!document.execCommand("copy")) return;
      getSelection()?.removeAllRanges();
    }
    button.classList.add("copied");
    setTimeout(() => button.classList.remove("copied"), COPIED_MS);
  });

  on("click", "#theme", () => {
    const { dataset } = document.documentElement;
    const opposite = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
    dataset.theme = dataset.theme === opposite ? "" : opposite;
    remember("localStorage", "theme", dataset.theme);
  });

  // The playground's inputs must not reach the next user of the tab.
  on("submit", ".user", () => sessionStorage.clear());

  /** @param {ParentNode} [parent] */
  const timeFields = (parent) => /** @type {HTMLInputElement[]} */ (all("[type=datetime-local]", parent));

  // Users enter local times, and the node receives and returns them in UTC.
  on("formdata", "form", (form, { formData }) => {
    for (const { name, value } of timeFields(form)) if (value) formData.set(name, new Date(value).toISOString());
  });

  const showLocalTimes = () => {
    for (const label of all("[data-zone]")) label.textContent = Intl.DateTimeFormat().resolvedOptions().timeZone;
    for (const field of timeFields().filter(({ defaultValue }) => defaultValue.endsWith("Z"))) {
      const time = new Date(field.defaultValue);
      field.defaultValue = new Date(time.getTime() - time.getTimezoneOffset() * 60000).toISOString().slice(0, 16);
    }
  };
  document.addEventListener("live:times", showLocalTimes);
  showLocalTimes();

  for (const bar of all(".sidebar nav, .tabs")) {
    const [current] = all("[aria-current]", bar);
    if (current) bar.scrollLeft = current.offsetLeft - (bar.clientWidth - current.clientWidth) / 2;
  }
}
