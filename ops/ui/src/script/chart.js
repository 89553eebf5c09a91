// Shows the values under the pointer, and selects a time range by dragging.
/* global all, on */
{
  const RANGE_SECONDS_MIN = 60;
  /** @type {number | null} */
  let dragStart = null;

  /**
   * @param {HTMLElement} plot
   * @param {PointerEvent} event
   */
  const slotsAt = (plot, event) => {
    const readings = (plot.dataset.readings ?? "").split("|");
    const { left, width } = plot.getBoundingClientRect();
    const slot = Math.max(0, Math.min(readings.length - 1, Math.floor(((event.clientX - left) / width) * readings.length)));
    return { slot, count: readings.length, first: Math.min(slot, dragStart ?? slot), end: Math.max(slot, dragStart ?? slot) + 1 };
  };

  /**
   * @param {HTMLElement} plot
   * @param {number} slot
   */
  const startOf = (plot, slot) => Number(plot.dataset.from) + slot * Number(plot.dataset.slot);

  on("pointermove", ".plot", (hovered, event) => {
    if (!event.buttons) dragStart = null;
    const { slot, count, first, end } = slotsAt(hovered, event);
    for (const plot of all(".plot")) {
      plot.dataset.tip = `${new Date(startOf(plot, slot)).toLocaleTimeString()}  ${plot.dataset.readings?.split("|")[slot]}`;
      plot.style.setProperty("--from", `${(100 * first) / count}%`);
      plot.style.setProperty("--width", `${(100 * (end - first)) / count}%`);
    }
  });

  on("pointerdown", ".plot", (plot, event) => {
    dragStart = slotsAt(plot, event).slot;
    plot.setPointerCapture(event.pointerId);
  });

  on("pointerup", ".plot", (plot, event) => {
    const { first, end } = slotsAt(plot, event);
    dragStart = null;
    if (end - first < 3) return;
    const query = new URLSearchParams(location.search);
    query.set("range", `${Math.max(RANGE_SECONDS_MIN, (startOf(plot, end) - startOf(plot, first)) / 1000)}s`);
    query.set("until", new Date(Math.min(Date.now(), startOf(plot, end))).toISOString());
    location.search = query.toString();
  });
}
