// Keeps the page up to date: waits until the state has changed, fetches the page again, and applies the differences.
"use strict";

const PAUSE = 500, OUTPUT_PAUSE = 2000;
// The agent answers at least every 10 s.
const SILENCE = 14000, TIMEOUT = 30000;
const minute = 60, hour = 3600, day = 86400;

// In the user's language and time zone. The first call is slow.
const exact = (/** @type {string} */ time) => new Date(time).toLocaleString();
const clock = (/** @type {string} */ time) => new Date(time).toLocaleTimeString([], { timeStyle: "short" });

/** @type {(selector: string) => HTMLElement[]} */
const all = (selector) => [.../** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll(selector))];

/** @param {string} time */
function ago(time) {
  const passed = (Date.now() - Date.parse(time)) / 1000;
  // A time from a clock that was ahead is shown as a date.
  const seconds = passed < -5 * minute ? Infinity : Math.max(0, passed);
  if (seconds < minute) return Math.floor(seconds) + " s ago";
  if (seconds < hour) return Math.floor(seconds / minute) + " min ago";
  if (seconds < day) return Math.floor(seconds / hour) + " h ago";
  return new Date(time).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
}

/** @param {Element} output */
const isScrolledUp = (output) => output.scrollTop + output.clientHeight < output.scrollHeight - 4;

// The outputs that the user has scrolled away from their ends.
const scrolledUp = new WeakSet();

function showEnds() {
  for (const output of all(".output.lines, .output[data-source]")) if (!scrolledUp.has(output)) output.scrollTop = output.scrollHeight;
}

/** @param {Element} part */
function isSelected(part) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(part, true);
}

// Whether the user fills in a form there, or has selected text or scrolled back to read.
/** @param {Element} part */
function isInUse(part) {
  const hasFocus = part.contains(document.activeElement) && document.activeElement.matches("input, select, textarea");
  const isRead = [part, ...part.querySelectorAll(".output")].some((output) => scrolledUp.has(output));
  return hasFocus || isRead || isSelected(part) || !!part.querySelector(".action[open], [aria-busy]");
}

/** @param {string} time */
function until(time) {
  const seconds = Math.floor((Date.parse(time) - Date.now()) / 1000);
  if (seconds < 1) return "now";
  if (seconds < minute) return "in " + seconds + " s";
  if (seconds < hour) return "in " + Math.floor(seconds / minute) + " min";
  return seconds < 2 * day ? "in " + Math.floor(seconds / hour) + " h" : "in " + Math.floor(seconds / day) + " days";
}

function showTimes(selector = "time") {
  const isExact = localStorage.getItem("times") === "exact";
  for (const element of /** @type {HTMLTimeElement[]} */ (all(selector))) {
    const relative = "future" in element.dataset ? until : "clock" in element.dataset ? clock : ago;
    const text = isExact || "plain" in element.dataset ? exact(element.dateTime) : relative(element.dateTime);
    if (element.textContent !== text && !isSelected(element)) element.textContent = text;
  }
}

// Output is inserted as text, without the colours for terminals.
async function showOutput() {
  for (const element of all("pre[data-source]")) {
    const answer = await fetch(element.dataset.source, { signal: AbortSignal.timeout(TIMEOUT) }).catch(() => /** @type {Response} */ (null));
    const isQuiet = "quiet" in element.dataset;
    if (isQuiet && !(answer && answer.ok)) continue;
    const written = answer && answer.ok ? (await answer.text()).replace(/\x1b\[[0-?]*[ -\/]*[@-~]/g, "") : "(not available: the node does not answer, or the output was deleted)";
    const text = written || (isQuiet ? "" : "(no output)");
    if (element.textContent !== text && !isInUse(element)) element.textContent = text;
    showEnds();
  }
}

// Elements whose content comes from this script.
/** @param {HTMLElement} element */
const isOurs = (element) => element.localName === "time" || element.id === "freshness" || (element.localName === "pre" && "source" in element.dataset);

// Nodes with the same key take each other's places in their order. So a choice or a tick never passes to another option.
/** @param {Node} node */
function keyOf(node) {
  if (!(node instanceof Element)) return node.nodeName;
  const named = node.localName === "label" ? node.querySelector("[name]") ?? node : node;
  const hasOwnValue = named.matches("option, [type=checkbox]");
  const heading = node.parentElement.localName === "main" ? node.querySelector("h2")?.textContent ?? node.className : "";
  const attributes = ["id", "name", "data-source"].map((name) => named.getAttribute(name));
  return JSON.stringify([node.nodeName, attributes, hasOwnValue && named.getAttribute("value"), heading]);
}

// Changes `old` into `fresh`. Equal elements stay, and with them the focus and the input. Children for which `isKept` holds are neither
// changed, moved nor removed.
/** @param {Element} old @param {Element} fresh @param {(child: Element) => boolean} isKept */
function morph(old, fresh, isKept = () => false) {
  // The page has this content only when the user has asked for it.
  if (fresh.hasAttribute("data-version") && fresh.getAttribute("data-version") === old.getAttribute("data-version")) return;
  for (const { name, value } of [...fresh.attributes]) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const { name } of [...old.attributes]) {
    const isUsers = name === "open" || name === "title";
    if (!fresh.hasAttribute(name) && !isUsers) old.removeAttribute(name);
  }
  if (isOurs(/** @type {HTMLElement} */ (old))) return;
  const children = [...old.childNodes];
  const kept = new Set(children.filter((child) => child instanceof Element && isKept(child)));
  const unmatched = Map.groupBy(children, keyOf);
  const wanted = [...fresh.childNodes].map((next) => {
    const same = unmatched.get(keyOf(next))?.shift();
    if (!same || kept.has(same)) return same ?? next;
    if (same instanceof Element) morph(same, /** @type {Element} */ (next));
    else if (same.nodeValue !== next.nodeValue) same.nodeValue = next.nodeValue;
    return same;
  });
  for (const gone of [...unmatched.values()].flat()) if (!kept.has(gone)) gone.remove();
  const isWanted = new Set(wanted);
  let place = old.firstChild;
  for (const node of wanted) {
    while (place && !isWanted.has(place)) place = place.nextSibling;
    if (node === place || kept.has(node)) place = node.nextSibling;
    else old.insertBefore(node, place);
  }
}

// An open form stays as it is, but says when its subject has changed.
/** @param {Document} next */
function noteChange(next) {
  const action = document.querySelector(".action[open]");
  if (!action) return;
  const form = action.querySelector("form"), fresh = next.getElementById(action.id)?.querySelector("form");
  const seen = (/** @type {Element} */ shown) => shown.querySelector("[name=seen]").getAttribute("value");
  const kind = !fresh ? "gone" : seen(fresh) === seen(form) ? "" : seen(fresh);
  /** @type {HTMLElement} */
  const known = form.querySelector(".changed");
  if ((known?.dataset.kind ?? "") === kind) return;
  known?.remove();
  if (!kind) return;
  const note = Object.assign(document.createElement("p"), { className: "changed", role: "alert" });
  note.dataset.kind = kind;
  note.append(fresh ? "This has changed since you opened the form. " : "Something has changed, and the page no longer offers this.");
  if (fresh) {
    const update = Object.assign(document.createElement("button"), { type: "button", textContent: "Update the form" });
    const copy = /** @type {Element} */ (fresh.cloneNode(true));
    update.addEventListener("click", () => {
      for (const message of form.querySelectorAll(".changed, .refusal")) message.remove();
      morph(form, copy);
      form.dispatchEvent(new Event("updated"));
      action.querySelector("summary").focus();
    });
    note.append(update);
  }
  // At the end, it moves no button under the pointer.
  form.append(note);
}

/** @param {number} time */
const pause = (time) => new Promise((done) => setTimeout(done, time));

const visible = () => new Promise((done) => {
  if (!document.hidden) return done(null);
  document.addEventListener("visibilitychange", done, { once: true });
});

let heardAt = performance.now();
let isLoggedOut = false;

/** @param {string} address */
async function ask(address) {
  const answer = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT) });
  isLoggedOut = answer.status === 401;
  // The reload leads to the login.
  if (isLoggedOut && !document.querySelector(".action[open]")) location.reload();
  return answer;
}

async function refresh() {
  const next = new DOMParser().parseFromString(await (await ask(location.href)).text(), "text/html");
  if (!next.body.dataset.index) throw new Error("this is no page of the agent");
  heardAt = performance.now();
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  noteChange(next);
  morph(document.querySelector("main"), next.querySelector("main"), isInUse);
  morph(document.querySelector(".side"), next.querySelector(".side"), (part) => part.contains(focused) && focused.matches("input, select"));
  // Moving a row removes the focus.
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
  document.body.dataset.index = next.body.dataset.index;
  showEnds();
  showTimes();
}

/** @returns {[string, string]} */
function freshness() {
  if (isLoggedOut) return ["Logged out", "bad"];
  if (performance.now() - heardAt > SILENCE) return ["The agent does not answer", "bad"];
  const isPaused = [...document.querySelector("main").children].some(isInUse);
  return isPaused ? ["The part in use is not updated", "idle"] : ["Live", "good"];
}

function showFreshness() {
  const [text, state] = freshness(), shown = document.getElementById("freshness");
  document.body.classList.toggle("stale", state === "bad");
  if (shown.textContent !== text) shown.replaceChildren(Object.assign(document.createElement("span"), { textContent: text, className: "state " + state }));
}

// Output is not part of the state, and a part that was in use has to catch up. Neither has a change to wait for.
async function nextChange() {
  if (document.querySelector("[data-live]") || [...document.querySelector("main").children].some(isInUse)) return pause(OUTPUT_PAUSE);
  const answer = await ask("/ui/changes?index=" + document.body.dataset.index);
  if (!answer.ok) throw new Error(answer.statusText);
  heardAt = performance.now();
}

async function follow() {
  showFreshness();
  setInterval(showFreshness, PAUSE);
  for (let isBehind = false; ;) {
    try {
      if (document.hidden) {
        await visible();
        heardAt = performance.now();
      } else if (!isBehind) await nextChange();
      // The page is fetched even without a change, because states of jobs also depend on the time.
      await refresh();
      isBehind = false;
      await pause(PAUSE);
    } catch {
      heardAt = -Infinity;
      isBehind = true;
      await pause(3000);
    }
  }
}

document.addEventListener("scroll", (event) => {
  const output = event.target;
  if (!(output instanceof Element) || !output.matches(".output.lines, .output[data-source]")) return;
  if (isScrolledUp(output)) scrolledUp.add(output);
  else scrolledUp.delete(output);
}, true);
document.addEventListener("pointerover", (event) => {
  const time = /** @type {Element} */ (event.target).closest("time");
  if (time) time.title = exact(time.dateTime);
});
document.addEventListener("times", () => showTimes());
// Scroll to the selected line, or else to the newest.
const here = document.getElementById("here");
if (here) here.scrollIntoView({ block: "center" });
else showEnds();
// The rest would delay the first paint.
requestAnimationFrame(() => setTimeout(() => {
  showTimes();
  setInterval(showTimes, 10000);
  setInterval(() => showTimes("time[data-future]"), 1000);
  showOutput();
  setInterval(() => { if (!document.hidden) showOutput(); }, OUTPUT_PAUSE);
  // Responses to forms are not updated.
  if (!document.querySelector("[data-still]")) follow();
}));
