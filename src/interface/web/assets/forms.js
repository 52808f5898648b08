// Sends forms in the background, so that a refusal leaves their input in place. Also puts their values into the commands that they show.
{
  // After these, the form may have been carried out. It keeps its id, so that it acts only once if it is sent again.
  const UNKNOWN_OUTCOME = [500, 502, 503, 504];

  /** @type {HTMLFormElement} */
  let accepted = null;

  /** @param {string} word */
  const quoted = (word) => (/^[\w\-./=:,@%+]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

  /** @param {string} flag @param {string} value */
  function argument(flag, value) {
    if (!flag) return ` ${quoted(value)}`;
    return ` ${flag}${value.startsWith("-") ? "=" : " "}${quoted(value)}`;
  }

  /** @param {DOMStringMap} part @param {string[]} values */
  function textOf({ flag, kind, empty }, values) {
    if (!values.length) return empty;
    if (kind === "switch") return ` ${flag}`;
    if (kind === "verbatim") return ` ${values[0]}`;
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
    note.focus();
  }

  /** @param {HTMLFormElement} form @param {Response} answer @param {string} text */
  function explain(form, answer, text) {
    const page = new DOMParser().parseFromString(text, "text/html");
    if (answer.status === 401) {
      const login = Object.assign(document.createElement("a"), { href: "/ui/login", target: "_blank", textContent: "Log in in another tab" });
      return showRefusal(form, "Nothing was done, because your session has ended. ", login, ", and then send the form again.");
    }
    for (const name of UNKNOWN_OUTCOME.includes(answer.status) ? [] : ["proof", "form"]) {
      const fresh = page.querySelector(`#refusal input[name=${name}]`);
      if (fresh) form.querySelector(`input[name=${name}]`).setAttribute("value", fresh.getAttribute("value"));
    }
    showRefusal(form, (page.querySelector("#refusal pre, [role=alert]") ?? page.body).textContent.trim() || `Status ${answer.status}`);
  }

  /** @param {HTMLFormElement} form @param {HTMLElement} submitter */
  async function send(form, submitter) {
    const body = new URLSearchParams();
    // Browsers send line ends as CR LF, and a repetition must have the same values.
    for (const [name, value] of new FormData(form, submitter)) body.append(name, String(value).replace(/\r\n|\r|\n/g, "\r\n"));
    form.querySelector(".refusal")?.remove();
    form.inert = true;
    try {
      const answer = await fetch(form.getAttribute("action"), { method: "POST", body });
      if (answer.redirected) return location.assign(answer.url);
      const text = await answer.text();
      form.inert = false;
      if (!answer.ok) return explain(form, answer, text);
      // The result is a page. The agent shows it again for the same form.
      accepted = form;
      form.requestSubmit(submitter);
      accepted = null;
    } catch {
      form.inert = false;
      showRefusal(form, "The agent has not answered, so this may or may not be done. You can send the form again: it acts only once.");
    }
  }

  document.addEventListener("submit", (event) => {
    const form = /** @type {HTMLFormElement} */ (event.target);
    if (form === accepted || !form.querySelector("input[name=form]")) return;
    event.preventDefault();
    if (!form.inert) send(form, event.submitter);
  });
  // The browser may show this page again, with the form that has left it.
  addEventListener("pageshow", (event) => { if (event.persisted) location.reload(); });
  for (const kind of ["input", "toggle", "updated"]) {
    document.addEventListener(kind, (event) => {
      const root = /** @type {Element} */ (event.target).closest(".action, form");
      if (root) showCommands(root);
    }, true);
  }
  for (const form of document.querySelectorAll("form:not(.action > form)")) showCommands(form);
}
