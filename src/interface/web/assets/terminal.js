// A terminal for a command inside a task. It supports the part of xterm's control sequences that shells, editors and pagers use.
/** @typedef {{fore?: string, back?: string, isBold?: boolean, isUnderlined?: boolean, isInverse?: boolean}} Style */
/** @typedef {{text: string[], styles: Style[]}} Line */
/** @typedef {[number, number, Style]} Cursor */
const HISTORY = 2000, HEARTBEAT = 10000;
/** @type {Record<string, string>} */
const LINES = { j: "┘", k: "┐", l: "┌", m: "└", n: "┼", q: "─", t: "├", u: "┤", v: "┴", w: "┬", x: "│", a: "▒", "`": "◆" };
const PLAIN = Object.freeze({});
const BASIC = ["#3c434d", "#ff7a8a", "#7fd88f", "#f5af20", "#6cb6ff", "#d9a0f0", "#5fd3d3", "#d6dfec", "#8b95a3", "#ffa3ae", "#a6ecb2", "#ffd068", "#9dceff", "#ebc5fa", "#93ebeb", "#ffffff"];
const BACK = "#15181c", TEXT = "#d6dfec";

/** @param {number} number */
function colour(number) {
  if (number < 16) return BASIC[number];
  if (number > 231) return `rgb(${Array(3).fill((number - 232) * 10 + 8)})`;
  const part = (/** @type {number} */ value) => value && value * 40 + 55;
  return `rgb(${[Math.floor((number - 16) / 36), Math.floor((number - 16) / 6) % 6, (number - 16) % 6].map(part)})`;
}

// Interprets the output of a program and keeps the resulting rows of characters and styles.
class Screen {
  /** @type {Line[]} */ lines = [];
  /** @type {Line[]} */ history = [];
  /** @type {Style} */ style = PLAIN;
  /** @type {Cursor} */ saved = null;
  /** @type {{lines: Line[], at: Cursor}} */ other = null;
  row = 0; column = 0; top = 0; bottom = 0; rest = "";

  /** @param {number} rows @param {number} columns @param {(text: string) => void} answer */
  constructor(rows, columns, answer) {
    this.rows = rows;
    this.columns = columns;
    this.answer = answer;
    this.reset();
  }

  reset() {
    this.lines = Array.from({ length: this.rows }, () => this.blank());
    Object.assign(this, { row: 0, column: 0, top: 0, bottom: this.rows - 1, style: PLAIN, saved: null, other: null, hasLines: false });
    Object.assign(this, { isShown: true, wraps: true, inserts: false, hasArrows: false, hasBrackets: false });
  }

  /** @returns {Line} */
  blank() {
    return { text: Array(this.columns).fill(" "), styles: Array(this.columns).fill(this.style && this.style.back ? { back: this.style.back } : PLAIN) };
  }

  /** @param {number} rows @param {number} columns */
  resize(rows, columns) {
    // Returns the new row of the cursor, which stays visible.
    /** @param {Line[]} lines @param {number} row */
    const fit = (lines, row) => {
      for (const line of lines) {
        line.text = Array.from({ length: columns }, (_, at) => line.text[at] || " ");
        line.styles = Array.from({ length: columns }, (_, at) => line.styles[at] || PLAIN);
      }
      while (lines.length > rows && row < lines.length - 1) lines.pop();
      while (lines.length > rows) {
        const gone = lines.shift();
        if (!this.other) this.history.push(gone);
        row -= 1;
      }
      while (lines.length < rows) lines.push(this.blank());
      return row;
    };
    Object.assign(this, { rows, columns, top: 0, bottom: rows - 1 });
    this.move(fit(this.lines, this.row), this.column);
    if (this.other) this.other.at[0] = fit(this.other.lines, this.other.at[0]);
  }

  /** @param {string} text */
  write(text) {
    text = this.rest + text;
    this.rest = "";
    const sequence = /\x1b(?:\[([<=>?]?)([0-9;:]*)([ -\/]*)([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)|[PX^_][^\x1b]*\x1b\\|([ #%()*+.\/-])(.)|([^[\]PX^_ #%()*+.\/-]))/y;
    for (let at = 0; at < text.length;) {
      if (text[at] !== "\x1b") {
        const character = String.fromCodePoint(text.codePointAt(at));
        at += character.length;
        this.put(character);
        continue;
      }
      sequence.lastIndex = at;
      const found = sequence.exec(text);
      if (found) {
        at = sequence.lastIndex;
        if (found[4]) this.control(found[1] + found[3] + found[4], found[2].split(/[;:]/).map(Number));
        else if (found[5] === "(") this.hasLines = found[6] === "0";
        else if (found[7]) this.escape(found[7]);
      } else if (text.length - at < 4096) {
        // The sequence is incomplete: wait for the next message.
        this.rest = text.slice(at);
        return;
      } else at += 1;
    }
  }

  /** @param {string} character */
  put(character) {
    switch (character) {
      case "\r": this.column = 0; return;
      case "\n": case "\v": case "\f": return this.feed();
      case "\b": this.column = Math.max(0, Math.min(this.column, this.columns - 1) - 1); return;
      case "\t": this.column = Math.min(this.columns - 1, (Math.floor(this.column / 8) + 1) * 8); return;
    }
    if (character < " " || character === "\x7f") return;
    const line = () => this.lines[this.row];
    // Combining characters belong to the cell before.
    if (/^\p{M}|^\u200d/u.test(character) && this.column > 0) {
      line().text[this.column - 1] += character;
      return;
    }
    if (this.column >= this.columns) {
      if (this.wraps) {
        this.column = 0;
        this.feed();
      } else this.column = this.columns - 1;
    }
    if (this.inserts) this.shift(1);
    line().text[this.column] = (this.hasLines && LINES[character]) || character;
    line().styles[this.column] = this.style;
    this.column += 1;
  }

  feed() {
    if (this.row === this.bottom) this.scroll(this.top, 1);
    else if (this.row < this.rows - 1) this.row += 1;
  }

  // Scrolls the rows between `top` and the end of the region up, or down if `count` is negative.
  /** @param {number} top @param {number} count */
  scroll(top, count, isKept = top === 0 && !this.other) {
    for (let left = Math.min(Math.abs(count), this.rows); left > 0; left -= 1) {
      if (count < 0) {
        this.lines.splice(this.bottom, 1);
        this.lines.splice(top, 0, this.blank());
        continue;
      }
      const [gone] = this.lines.splice(top, 1);
      if (isKept) this.history.push(gone);
      this.lines.splice(this.bottom, 0, this.blank());
    }
  }

  // Inserts blanks at the cursor, or deletes characters if `count` is negative.
  /** @param {number} count */
  shift(count) {
    /** @type {Record<string, unknown[]>[]} */
    const [line, blank] = [this.lines[this.row], this.blank()];
    for (const part of ["text", "styles"]) {
      const gap = blank[part].slice(0, Math.min(Math.abs(count), this.columns));
      if (count > 0) line[part].splice(this.column, 0, ...gap);
      else {
        line[part].splice(this.column, -count);
        line[part].push(...gap);
      }
      line[part].length = this.columns;
    }
  }

  /** @param {number} row @param {number} from @param {number} to */
  erase(row, from, to) {
    const blank = this.blank();
    for (let at = Math.max(0, from); at < Math.min(to, this.columns); at += 1) {
      this.lines[row].text[at] = " ";
      this.lines[row].styles[at] = blank.styles[0];
    }
  }

  /** @param {number} row @param {number} column */
  move(row, column) {
    this.row = Math.max(0, Math.min(row, this.rows - 1));
    this.column = Math.max(0, Math.min(column, this.columns - 1));
  }

  /** @param {string} letter */
  escape(letter) {
    const column = Math.min(this.column, this.columns - 1);
    if (letter === "7") this.saved = [this.row, column, this.style];
    else if (letter === "8" && this.saved) [this.row, this.column, this.style] = this.saved;
    else if (letter === "D") this.feed();
    else if (letter === "E") this.column = 0, this.feed();
    else if (letter === "M") this.row === this.top ? this.scroll(this.top, -1) : this.move(this.row - 1, column);
    else if (letter === "c") this.reset();
  }

  /** @param {string} name @param {number[]} numbers */
  control(name, numbers) {
    const count = numbers[0] || 1, row = this.row, column = Math.min(this.column, this.columns - 1);
    const isInside = row >= this.top && row <= this.bottom;
    switch (name) {
      case "A": return this.move(row - count, column);
      case "B": case "e": return this.move(row + count, column);
      case "C": case "a": return this.move(row, column + count);
      case "D": return this.move(row, column - count);
      case "E": return this.move(row + count, 0);
      case "F": return this.move(row - count, 0);
      case "G": case "`": return this.move(row, count - 1);
      case "d": return this.move(count - 1, column);
      case "H": case "f": return this.move(count - 1, (numbers[1] || 1) - 1);
      case "J":
        if (numbers[0] === 3) this.history.length = 0;
        for (let at = 0; at < this.rows; at += 1) {
          if (numbers[0] >= 2 || (numbers[0] === 1 ? at < row : at > row)) this.erase(at, 0, this.columns);
        }
        if (numbers[0] >= 2) return;
        // fall through
      case "K": return this.erase(row, numbers[0] ? 0 : column, numbers[0] === 1 ? column + 1 : this.columns);
      case "X": return this.erase(row, column, column + count);
      case "L": return isInside && this.scroll(row, -count);
      case "M": return isInside && this.scroll(row, count, false);
      case "S": return this.scroll(this.top, count);
      case "T": return this.scroll(this.top, -count);
      case "@": return this.shift(count);
      case "P": return this.shift(-count);
      case "r":
        this.top = Math.min(count, this.rows) - 1;
        this.bottom = Math.max(this.top, Math.min(numbers[1] || this.rows, this.rows) - 1);
        return this.move(0, 0);
      case "s": return this.escape("7");
      case "u": return this.escape("8");
      case "m": return this.paint(numbers);
      case "n": return numbers[0] === 6 ? this.answer(`\x1b[${row + 1};${column + 1}R`) : numbers[0] === 5 && this.answer("\x1b[0n");
      case "c": return this.answer("\x1b[?1;2c");
      case "h": case "l": if (numbers[0] === 4) this.inserts = name === "h"; return;
      case "?h": case "?l": for (const number of numbers) this.set(number, name === "?h");
    }
  }

  /** @param {number} number @param {boolean} isOn */
  set(number, isOn) {
    if (number === 1) this.hasArrows = isOn;
    else if (number === 7) this.wraps = isOn;
    else if (number === 25) this.isShown = isOn;
    else if (number === 2004) this.hasBrackets = isOn;
    else if ([47, 1047, 1049].includes(number) && isOn !== Boolean(this.other)) {
      // The alternate screen of editors and pagers.
      if (isOn) {
        this.other = { lines: this.lines, at: [this.row, this.column, this.style] };
        this.lines = Array.from({ length: this.rows }, () => this.blank());
      } else {
        [this.row, this.column, this.style] = this.other.at;
        this.lines = this.other.lines;
        this.other = null;
        this.move(this.row, this.column);
      }
      Object.assign(this, { top: 0, bottom: this.rows - 1 });
    }
  }

  /** @param {number[]} numbers */
  paint(numbers) {
    /** @type {Style} */
    let style = { ...this.style };
    for (let at = 0; at < numbers.length; at += 1) {
      const number = numbers[at], part = number >= 40 && number < 50 ? "back" : "fore";
      if (number === 0) style = {};
      else if (number === 1) style.isBold = true;
      else if (number === 4) style.isUnderlined = true;
      else if (number === 7) style.isInverse = true;
      else if (number === 22) style.isBold = false;
      else if (number === 24) style.isUnderlined = false;
      else if (number === 27) style.isInverse = false;
      else if (number === 39 || number === 49) delete style[part];
      else if (number === 38 || number === 48) {
        if (numbers[at + 1] === 5) style[part] = colour(numbers[at + 2] & 255), at += 2;
        else style[part] = `rgb(${numbers.slice(at + 2, at + 5).map((value) => value & 255)})`, at += 4;
      } else if (number >= 30 && number < 48) style[part] = BASIC[number % 10];
      else if (number >= 90 && number < 98) style.fore = BASIC[number - 82];
      else if (number >= 100 && number < 108) style.back = BASIC[number - 92];
    }
    this.style = Object.values(style).some(Boolean) ? style : PLAIN;
  }
}

/** @type {Record<string, string>} */
const KEYS = {
  Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b", Insert: "\x1b[2~", Delete: "\x1b[3~", PageUp: "\x1b[5~", PageDown: "\x1b[6~",
  F1: "\x1bOP", F2: "\x1bOQ", F3: "\x1bOR", F4: "\x1bOS", F5: "\x1b[15~", F6: "\x1b[17~", F7: "\x1b[18~", F8: "\x1b[19~", F9: "\x1b[20~", F10: "\x1b[21~",
};
/** @type {Record<string, string>} */
const ARROWS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };

// The bytes to send for a key. Empty if the browser handles it, or inserts it as text.
/** @param {KeyboardEvent} event @param {boolean} hasArrows */
function bytesOf(event, hasArrows) {
  if (event.metaKey || event.isComposing || (event.key === "Tab" && event.shiftKey)) return "";
  const arrow = ARROWS[event.key];
  if (arrow) return (event.ctrlKey ? "\x1b[1;5" : hasArrows ? "\x1bO" : "\x1b[") + arrow;
  if (KEYS[event.key]) return (event.altKey ? "\x1b" : "") + KEYS[event.key];
  if (event.key.length > 1 || event.getModifierState("AltGraph")) return "";
  if (event.ctrlKey && !event.altKey && !event.shiftKey) {
    // Copies the selection.
    if (event.key === "c" && String(getSelection())) return "";
    if (event.key === "v") return "";
    const code = event.key === " " ? 0 : event.key.toUpperCase().charCodeAt(0) - 64;
    return code >= 0 && code < 32 ? String.fromCharCode(code) : "";
  }
  return event.altKey && !event.ctrlKey ? "\x1b" + event.key : "";
}

/** @type {HTMLElement} */
const element = document.querySelector(".terminal");
const ended = document.getElementById("ended"), again = document.getElementById("again");
/** @type {<K extends keyof HTMLElementTagNameMap>(name: K, parent: Element, properties: object) => HTMLElementTagNameMap[K]} */
const make = (name, parent, properties) => parent.appendChild(Object.assign(document.createElement(name), properties));
const past = make("div", element, {}), now = make("div", element, {});
const field = make("textarea", element, { spellcheck: false, autocapitalize: "off", autocomplete: "off" });
field.setAttribute("aria-label", "Terminal");
/** @type {WebSocket} */
let socket = null;
/** @type {Screen} */
let screen = null;
let isDrawing = false;

/** @returns {[number, number]} */
function size() {
  const probe = make("div", now, { textContent: "0".repeat(50) });
  probe.style.width = "max-content";
  const { width, height } = probe.getBoundingClientRect();
  probe.remove();
  const style = getComputedStyle(element), space = parseFloat(style.paddingLeft) * 2;
  return [Math.max(2, Math.floor((element.clientHeight - space) / height)), Math.max(10, Math.floor((element.clientWidth - space) / (width / 50)))];
}

/** @param {object} message */
const say = (message) => { if (socket && socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message)); };

/** @param {string} text */
function send(text) {
  const bytes = new TextEncoder().encode(text);
  if (bytes.length) say({ stdin: { data: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) } });
}

/** @param {Line} line @param {number} cursor */
function drawn(line, cursor) {
  const row = document.createElement("div");
  let end = line.text.length;
  while (end > cursor + 1 && end > 0 && line.text[end - 1] === " " && line.styles[end - 1] === PLAIN) end -= 1;
  for (let from = 0, to; from < end; from = to) {
    const style = line.styles[from];
    for (to = from + 1; to < end && line.styles[to] === style && from !== cursor && to !== cursor;) to += 1;
    const piece = make("span", row, { textContent: line.text.slice(from, to).join("") });
    const isInverse = Boolean(style.isInverse) !== (from === cursor);
    const fore = style.fore || TEXT, back = style.back || BACK;
    if (isInverse || style.fore) piece.style.color = isInverse ? back : fore;
    if (isInverse || style.back) piece.style.background = isInverse ? fore : back;
    if (style.isBold) piece.style.fontWeight = "700";
    if (style.isUnderlined) piece.style.textDecoration = "underline";
  }
  if (!end) row.textContent = "\u200b";
  return row;
}

function isSelecting() {
  const selection = getSelection();
  return !selection.isCollapsed && element.contains(selection.anchorNode);
}

function draw() {
  isDrawing = false;
  // Drawing would clear the selection.
  if (isSelecting()) return;
  const atEnd = element.scrollTop + element.clientHeight >= element.scrollHeight - 8;
  past.append(...screen.history.splice(0).slice(-HISTORY).map((line) => drawn(line, -1)));
  while (past.childElementCount > HISTORY) past.firstChild.remove();
  const isOpen = socket && socket.readyState === WebSocket.OPEN;
  now.replaceChildren(...screen.lines.map((line, row) => drawn(line, isOpen && screen.isShown && row === screen.row ? Math.min(screen.column, screen.columns - 1) : -1)));
  if (atEnd) element.scrollTop = element.scrollHeight;
}

function show() {
  if (isDrawing) return;
  isDrawing = true;
  requestAnimationFrame(draw);
}

function connect() {
  const address = new URL(element.dataset.address, location.href);
  address.protocol = address.protocol.replace("http", "ws");
  past.replaceChildren();
  screen = new Screen(...size(), send);
  again.hidden = true;
  ended.textContent = "Connecting …";
  const decoder = new TextDecoder();
  let outcome = "";
  socket = new WebSocket(address);
  socket.onopen = () => {
    ended.textContent = "";
    say({ tty_size: { height: screen.rows, width: screen.columns } });
    field.focus();
    show();
  };
  socket.onmessage = ({ data }) => {
    const message = JSON.parse(data);
    for (const stream of [message.stdout, message.stderr]) {
      if (stream && stream.data) screen.write(decoder.decode(Uint8Array.from(atob(stream.data), (byte) => byte.charCodeAt(0)), { stream: true }));
    }
    if (message.exited) outcome = `It ended with exit code ${(message.result && message.result.exit_code) || 0}.`;
    show();
  };
  socket.onclose = ({ reason }) => {
    ended.textContent = outcome || reason || "The session is over.";
    again.hidden = false;
    show();
  };
}

field.addEventListener("keydown", (event) => {
  const bytes = bytesOf(event, screen.hasArrows);
  if (!bytes) return;
  event.preventDefault();
  element.scrollTop = element.scrollHeight;
  send(bytes);
});
field.addEventListener("input", (event) => {
  if (/** @type {InputEvent} */ (event).isComposing) return;
  send(field.value.replace(/\r?\n/g, "\r"));
  field.value = "";
});
field.addEventListener("compositionend", () => {
  send(field.value);
  field.value = "";
});
field.addEventListener("paste", (event) => {
  event.preventDefault();
  const text = event.clipboardData.getData("text").replace(/\r?\n/g, "\r");
  send(screen.hasBrackets ? `\x1b[200~${text.replace(/\x1b/g, "")}\x1b[201~` : text);
});
// Clicks focus the input, unless they select text.
element.addEventListener("mouseup", () => { if (!String(getSelection())) field.focus({ preventScroll: true }); });
document.addEventListener("selectionchange", () => { if (!isSelecting()) show(); });
again.addEventListener("click", connect);
new ResizeObserver(() => {
  const [rows, columns] = size();
  if (rows === screen.rows && columns === screen.columns) return;
  screen.resize(rows, columns);
  say({ tty_size: { height: rows, width: columns } });
  show();
}).observe(element);
setInterval(() => say({}), HEARTBEAT);
// Ctrl+W deletes a word in shells, but closes the page in browsers.
addEventListener("beforeunload", (event) => { if (socket?.readyState === WebSocket.OPEN) event.preventDefault(); });
// A reload, or a step back to this page, must not run the command again.
if (/** @type {PerformanceNavigationTiming} */ (performance.getEntriesByType("navigation")[0]).type === "navigate") connect();
else {
  screen = new Screen(...size(), send);
  ended.textContent = "The command was not run again.";
  again.hidden = false;
}
