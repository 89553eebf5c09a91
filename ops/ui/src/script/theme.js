// Runs before the first paint, so that the page does not flash in the wrong theme.
"use strict";

document.documentElement.classList.add("script");
try {
  document.documentElement.dataset.theme = localStorage.getItem("abide-theme") ?? "";
} catch {
  // Without storage, the system's theme applies.
}
