// Sends forms in the background, so that a refusal leaves their input in place. Also puts their values into the commands that they show.
{
  // After these, the form may have been carried out. It keeps its id, so that it acts only once if it is sent again.
  const UNKNOWN_OUTCOME = [502, 503, 504];

  // The forms with an attempt whose outcome is not known.
  const uncertain = new WeakSet();

  /** @param {string} word */
  const quoted = (word) => (/^[\w\-./=:,@%+]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

  /** @param {string} flag @param {string} value */
  function argument(flag, value) {
    if (!flag) return ` ${quoted(value)}`;
    return ` ${flag}${value.startsWith("-") ? "=" : " "}${quoted(value)}`;
  }

  // The agent only splits such a text into words, so the user's shell must do no more.
  /** @param {string} text */
  const withoutOperators = (text) => text.replace(/'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\w\s\-./=:,@%+]/gu, (part) => {
    if (part.startsWith('"') && part.length > 1) return part.replace(/\\.|[$`]/g, (sign) => (sign.length > 1 ? sign : `\\${sign}`));
    return [...part].length > 1 ? part : `\\${part}`;
  });

  /** @param {DOMStringMap} part @param {string[]} values */
  function textOf({ flag, kind, empty }, values) {
    if (!values.length) return empty;
    if (kind === "switch") return ` ${flag}`;
    if (kind === "verbatim") return ` ${withoutOperators(values[0])}`;
    const words = kind === "words" ? values[0].split(/[, ]/).filter(Boolean) : values;
    return words.map((word) => argument(flag, word)).join("");
  }

  /** @param {Element} root */
  function showCommands(root) {
    for (const part of /** @type {NodeListOf<HTMLElement>} */ (root.querySelectorAll("form [data-field]"))) {
      const values = new FormData(part.closest("form")).getAll(part.dataset.field).map((value) => String(value).trim());
      part.textContent = textOf(part.dataset, values.filter(Boolean));
    }
  }

  /** @param {HTMLFormElement} form @param {(string | Node)[]} content */
  function showRefusal(form, ...content) {
    const note = Object.assign(document.createElement("p"), { className: "refusal", role: "alert", tabIndex: -1 });
    note.append(...content);
    form.prepend(note);
    form.closest("details")?.setAttribute("open", "");
    note.focus();
  }

  /** @param {HTMLFormElement} form @param {Response} answer @param {string} text */
  function explain(form, answer, text) {
    const page = new DOMParser().parseFromString(text, "text/html");
    if (answer.status === 401) {
      const login = Object.assign(document.createElement("a"), { href: "/ui/login", target: "_blank", textContent: "Log in in another tab" });
      return showRefusal(form, "Nothing was done, because your session has ended. ", login, ", and then send the form again.");
    }
    const problem = (page.querySelector("#refusal pre, [role=alert]") ?? page.body).textContent.trim() || `Status ${answer.status}`;
    if (UNKNOWN_OUTCOME.includes(answer.status)) return showUncertainty(form, problem);
    if (uncertain.has(form)) return showRefusal(form, "Your earlier attempt may have been carried out, so look at the page first. As to this one:\n", problem);
    for (const name of ["proof", "form"]) {
      const fresh = page.querySelector(`#refusal input[name=${name}]`);
      if (fresh) form.querySelector(`input[name=${name}]`).setAttribute("value", fresh.getAttribute("value"));
    }
    showRefusal(form, problem);
  }

  /** @param {HTMLFormElement} form @param {string} problem */
  function showUncertainty(form, problem) {
    uncertain.add(form);
    showRefusal(form, problem, "\nThis may have been carried out. If you send the form again unchanged, it acts only once.");
  }

  // Lets the browser send exactly these values. The agent remembers the page that was their result.
  /** @param {string} action @param {URLSearchParams} body */
  function showResult(action, body) {
    const copy = Object.assign(document.createElement("form"), { action, method: "post", hidden: true });
    copy.append(...[...body].map(([name, value]) => Object.assign(document.createElement("input"), { type: "hidden", name, value })));
    document.body.append(copy);
    HTMLFormElement.prototype.submit.call(copy);
  }

  /** @param {HTMLFormElement} form @param {HTMLElement} submitter */
  async function send(form, submitter) {
    const body = new URLSearchParams();
    // Browsers send line ends as CR LF, and a repetition must have the same values.
    for (const [name, value] of new FormData(form, submitter)) body.append(name, String(value).replace(/\r\n|\r|\n/g, "\r\n"));
    form.querySelector(".refusal")?.remove();
    form.ariaBusy = "true";
    try {
      const action = form.getAttribute("action");
      const answer = await fetch(action, { method: "POST", body });
      if (answer.redirected) location.assign(answer.url);
      else if (answer.ok) showResult(action, body);
      else explain(form, answer, await answer.text());
    } catch {
      showUncertainty(form, "The agent has not answered.");
    } finally {
      form.ariaBusy = null;
    }
  }

  document.addEventListener("submit", (event) => {
    const form = /** @type {HTMLFormElement} */ (event.target);
    if (!form.querySelector("input[name=form]")) return;
    event.preventDefault();
    if (!form.ariaBusy) send(form, event.submitter);
  });
  // The browser may show this page again, with the form that has left it. Once that is closed, it gets a new id.
  addEventListener("pageshow", (event) => { if (event.persisted) document.querySelector(".action[open]")?.removeAttribute("open"); });
  for (const kind of ["input", "toggle", "updated"]) {
    document.addEventListener(kind, (event) => {
      const root = /** @type {Element} */ (event.target).closest(".action, form");
      if (root) showCommands(root);
    }, true);
  }
  for (const form of document.querySelectorAll("form:not(.action > form)")) showCommands(form);
}
