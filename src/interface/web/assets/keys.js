// Keyboard shortcuts: a key clicks the element with that `data-key`. They are inactive in input fields, and can be turned off.
const dialog = /** @type {HTMLDialogElement} */ (document.getElementById("keys"));
const isUsed = /** @type {HTMLInputElement} */ (document.getElementById("use-keys"));
const button = document.getElementById("show-keys");
const PAUSE = 1500;
let begun = "", forget = 0;

const areOn = () => localStorage.getItem("keys") !== "off";

function showKeys() {
  isUsed.checked = areOn();
  dialog.showModal();
}

isUsed.addEventListener("change", () => localStorage.setItem("keys", isUsed.checked ? "on" : "off"));
button.addEventListener("click", showKeys);

// Moves the focus between the links of table rows, problems and events.
/** @param {number} step */
function move(step) {
  const rows = [...document.querySelectorAll("main tbody tr, main .lead > header, .timeline > li")].filter((row) => row.querySelector("a")?.checkVisibility());
  const now = rows.findIndex((row) => row.contains(document.activeElement));
  const next = rows[now < 0 ? (step > 0 ? 0 : rows.length - 1) : now + step];
  if (!next) return;
  next.querySelector("a").focus({ preventScroll: true });
  next.scrollIntoView({ block: "nearest" });
}

/** @param {string} key */
function press(key) {
  if (key === "?") return showKeys();
  if (key === "j" || key === "k") return move(key === "j" ? 1 : -1);
  if (key === "t") {
    localStorage.setItem("times", localStorage.getItem("times") === "exact" ? "" : "exact");
    return document.dispatchEvent(new Event("times"));
  }
  // The focused job of a list, or else the job of the page.
  const job = key === "l" && document.activeElement.closest("a[href^='/ui/jobs/'][href*='@']:not([href*='?']):not(.button)");
  if (job && job.closest("main")) return location.assign(job.getAttribute("href") + "/logs");
  /** @type {HTMLElement} */
  const marked = document.querySelector(`[data-key="${CSS.escape(key)}"]`);
  if (!marked) return;
  // A narrow screen hides the search in the menu.
  if (!marked.offsetParent && marked.closest(".side")) document.querySelector(".menu").setAttribute("open", "");
  marked.focus();
  if (marked instanceof HTMLInputElement) marked.select();
  else marked.click();
}

const targetOf = (/** @type {Event} */ event) => /** @type {HTMLElement} */ (event.target);

function closeAction() {
  const action = document.querySelector(".action[open]");
  action?.removeAttribute("open");
  action?.querySelector("summary").focus();
}

document.addEventListener("reset", closeAction);
// An open action covers the page, so it closes when the focus leaves it.
document.addEventListener("focusin", (event) => {
  for (const action of document.querySelectorAll(".action[open]")) if (!action.contains(targetOf(event))) action.removeAttribute("open");
});
document.addEventListener("change", (event) => {
  if ("submits" in targetOf(event).dataset) targetOf(event).closest("form").requestSubmit();
});
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") return closeAction();
  const isField = targetOf(event).closest("input:not([type=checkbox]), textarea, select, dialog[open], .action[open]") || document.querySelector(".terminal");
  if (isField || event.ctrlKey || event.altKey || event.metaKey || event.isComposing || event.key.length > 1 || !areOn()) return;
  clearTimeout(forget);
  const key = begun + event.key;
  begun = key === "g" ? "g " : "";
  if (begun) forget = setTimeout(() => { begun = ""; }, PAUSE);
  else if (event.key !== " ") {
    event.preventDefault();
    press(key);
  }
});
