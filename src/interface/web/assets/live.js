// Keeps the page up to date: waits until the state has changed, fetches the page again, and applies the differences.
"use strict";

const PAUSE = 500, OUTPUT_PAUSE = 2000;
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

// Outputs are scrolled to the end, unless the user has scrolled up.
/** @param {() => void} change */
function keepEnds(change) {
  const scrolledUp = all(".output").filter((e) => e.scrollTop + e.clientHeight < e.scrollHeight - 4);
  change();
  for (const element of all(".output")) if (!scrolledUp.includes(element)) element.scrollTop = element.scrollHeight;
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
    if (element.textContent !== text) element.textContent = text;
  }
}

// Output is inserted as text, without the colours for terminals.
async function showOutput() {
  for (const element of all("pre[data-source]")) {
    const answer = await fetch(element.dataset.source).catch(() => /** @type {Response} */ (null));
    const isQuiet = "quiet" in element.dataset;
    if (isQuiet && !(answer && answer.ok)) continue;
    const written = answer && answer.ok ? (await answer.text()).replace(/\x1b\[[0-?]*[ -\/]*[@-~]/g, "") : "(not available: the node does not answer, or the output was deleted)";
    const text = written || (isQuiet ? "" : "(no output)");
    keepEnds(() => { if (element.textContent !== text) element.textContent = text; });
  }
}

// Elements whose content comes from this script.
/** @param {HTMLElement} element */
const isOurs = (element) => element.localName === "time" || element.id === "freshness" || (element.localName === "pre" && "source" in element.dataset);

/** @param {HTMLElement} node */
const source = (node) => node.dataset && node.dataset.source;

// Changes `old` into `fresh`. Equal elements stay, and with them focus, selection, open forms and their input. Elements with an id are only
// matched by that id, so that an open form never becomes the form of another job.
/** @param {HTMLElement} old @param {HTMLElement} fresh */
function morph(old, fresh) {
  for (const { name, value } of [...fresh.attributes]) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const { name } of [...old.attributes]) {
    const isUsers = name === "open" || name === "title";
    if (!fresh.hasAttribute(name) && !isUsers) old.removeAttribute(name);
  }
  if (isOurs(old)) return;
  const named = new Map([...old.children].filter((child) => child.id).map((child) => [child.id, child]));
  /** @type {any} */
  let place = old.firstChild;
  for (const next of /** @type {any[]} */ ([...fresh.childNodes])) {
    const id = next.id || "";
    const same = id ? named.get(id) : place && !place.id && place.nodeName === next.nodeName && source(place) === source(next) ? place : null;
    if (!same) {
      old.insertBefore(next, place);
      continue;
    }
    if (same === place) place = place.nextSibling;
    else old.insertBefore(same, place);
    if (same.nodeType === Node.ELEMENT_NODE) morph(same, next);
    else if (same.data !== next.data) same.data = next.data;
  }
  while (place) {
    const gone = place;
    place = place.nextSibling;
    gone.remove();
  }
}

/** @param {number} time */
const pause = (time) => new Promise((done) => setTimeout(done, time));

const visible = () => new Promise((done) => {
  if (!document.hidden) return done(null);
  document.addEventListener("visibilitychange", done, { once: true });
});

async function refresh() {
  const answer = await fetch(location.href);
  if (answer.status === 401) return location.reload();
  const next = new DOMParser().parseFromString(await answer.text(), "text/html");
  const fresh = next.querySelector("main");
  if (fresh && next.body.dataset.index) {
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    keepEnds(() => morph(document.querySelector("main"), fresh));
    morph(document.querySelector(".side"), next.querySelector(".side"));
    // Moving a row removes the focus.
    if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
    document.body.dataset.index = next.body.dataset.index;
  }
  showTimes();
}

/** @param {string} text @param {string} state */
function showFreshness(text, state) {
  const freshness = document.getElementById("freshness");
  if (freshness.textContent !== text) freshness.replaceChildren(Object.assign(document.createElement("span"), { textContent: text, className: "state " + state }));
}

async function follow() {
  showFreshness("Live", "good");
  for (;;) {
    await visible();
    try {
      if (document.querySelector("[data-live]")) {
        // Output is not part of the state, so there is no change to wait for.
        await pause(OUTPUT_PAUSE);
        await refresh();
        showFreshness("Live", "good");
        continue;
      }
      const answer = await fetch("/ui/changes?index=" + document.body.dataset.index);
      if (answer.status === 401) return location.reload();
      if (!answer.ok) throw new Error(answer.statusText);
      showFreshness("Live", "good");
      // The page is fetched even without a change, because states of jobs also depend on the time.
      await refresh();
      await pause(PAUSE);
    } catch {
      showFreshness("The agent does not answer", "bad");
      await pause(3000);
    }
  }
}

document.addEventListener("pointerover", (event) => {
  const time = /** @type {Element} */ (event.target).closest("time");
  if (time) time.title = exact(time.dateTime);
});
document.addEventListener("times", () => showTimes());
// Scroll to the selected line, or else to the newest.
const here = document.getElementById("here");
if (here) here.scrollIntoView({ block: "center" });
else for (const element of all(".lines")) element.scrollTop = element.scrollHeight;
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
