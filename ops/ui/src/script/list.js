// Rows as links, the selection of rows, and saved filters.
/* global ROOT, all, byId, create, on, recall, remember */
{
  const SAVED_MAX = 20;
  const boxes = () => /** @type {HTMLInputElement[]} */ (all("[name=pick]:enabled"));

  on("click", "tr:has(a.row)", (row, event) => {
    const isControl = /** @type {Element} */ (event.target).closest("a, button, td details, .pick, .end");
    const link = /** @type {HTMLAnchorElement} */ (row.querySelector("a.row"));
    if (isControl || event.detail > 1 || getSelection()?.type === "Range") return;
    if (event.ctrlKey || event.metaKey) open(link.href);
    else link.click();
  });

  on("change", ".pick input", (changed) => {
    const everything = /** @type {HTMLInputElement} */ (byId("pick-all"));
    if (changed === everything) for (const box of boxes()) box.checked = everything.checked;
    const picked = boxes().filter((box) => box.checked);
    everything.checked = picked.length > 0 && picked.length === boxes().length;
    byId("picked").textContent = String(picked.length);
    for (const button of all("#selection [name=order]")) {
      const order = button.getAttribute("value") ?? "";
      const count = picked.filter((box) => box.dataset.orders?.split(" ").includes(order)).length;
      button.hidden = count === 0;
      all("span", button)[0].textContent = String(count);
    }
  });

  on("click", "#saved summary", () => {
    const current = new URLSearchParams(location.search).get("filter")?.trim() ?? "";
    const saved = recall("localStorage", "filters").split("\n").filter(Boolean);
    const isSaved = saved.includes(current);
    const changed = isSaved ? saved.filter((filter) => filter !== current) : [current, ...saved].slice(0, SAVED_MAX);
    const toggle = create("button", {
      textContent: isSaved ? "Remove this filter" : "Save this filter",
      disabled: !current,
      onclick: () => remember("localStorage", "filters", changed.join("\n")),
    });
    const links = saved.map((filter) => create("a", { textContent: filter, href: `${ROOT}/invocations?${new URLSearchParams({ filter })}` }));
    all("#saved .menu > div")[0].replaceChildren(...links, toggle);
  });
}
