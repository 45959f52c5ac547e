// The live page of a cluster. `follow` keeps `state` current, `draw` shows it, and `ask` changes the
// cluster. Texts from the cluster are only ever inserted as text, never as HTML. The node puts
// STRATEGY before this script: the usual options of a rollout.

const VIEWS = { now: "Now", rollout: "Rollout", raises: "Raises", data: "Data", history: "History" };
const NAMES_MAX = 80; // more nodes are shown without their names
const ROWS_MAX = 100;
const WHY_CHARS_MAX = 240; // the entry's own page has the rest
const NODES_MAX = 25; // more are found by their name
const RETRY_MS = 2000;
const DRAW_MS = 5000; // the time goes on, even if nothing happens
const PARTS = ["name", "cluster", "upgrade", "headline", "concerns"];
const state = { members: new Map(), concerns: [], lost: "connecting", skewMs: 0, filter: "", history: null };
const byId = (id) => document.getElementById(id);

// --- small helpers -------------------------------------------------------------------------------

/** Make an element: h("p", {class: "dim"}, "text", anotherElement). Empty children are left out. */
function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) {
    if (typeof value === "function") element[`on${name}`] = value;
    else if (value !== null && value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== ""));
  return element;
}

/** Change a part of the page to what it should be now, so that focus, selection and scrolling stay. */
function patch(old, now) {
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of ["onclick", "oninput"]) old[name] = now[name];
  if (now.dataset.zone !== undefined) return; // see fillGrids
  const before = [...old.childNodes];
  const after = [...now.childNodes];
  after.forEach((child, at) => {
    const was = before[at];
    if (!was) old.append(child);
    else if (was.nodeName !== child.nodeName) was.replaceWith(child);
    else if (child.nodeType !== Node.TEXT_NODE) patch(was, child);
    else if (was.data !== child.data) was.data = child.data;
  });
  before.slice(after.length).forEach((child) => child.remove());
}

const words = (text) => (text || "").replaceAll("_", " ");
const number = (value) => (value ?? 0).toLocaleString("en-GB");
const inOrder = new Intl.Collator("en", { numeric: true }).compare;

function span(seconds) {
  if (seconds === null || seconds === undefined) return "-";
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const at = units.findIndex(([length]) => seconds >= length);
  if (at < 0) return "0 s";
  const [length, unit] = units[at];
  const whole = Math.floor(seconds / length);
  const [below, belowUnit] = units[at + 1] || [0, ""];
  const rest = below ? Math.floor((seconds % length) / below) : 0;
  return `${whole} ${unit}${rest ? ` ${rest} ${belowUnit}` : ""}`;
}

const since = (atMs) => (atMs ? span(Math.max(0, Date.now() + state.skewMs - atMs) / 1000) : "-");
const moment = (atMs) => (atMs ? new Date(atMs).toLocaleString("en-GB") : "-");

function table(heads, rows) {
  const cells = (tag, row) => row.map((cell, at) => h(tag, tag === "th" ? { scope: "col" } : { "data-head": heads[at], class: ["", "-", null, undefined].includes(cell) ? "none" : null }, cell ?? "-"));
  const body = rows.map((row) => h("tr", {}, cells("td", row)));
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": heads.join(", ") },
    h("table", {}, h("thead", {}, h("tr", {}, cells("th", heads))), h("tbody", {}, body)));
}

const facts = (pairs) => h("dl", { class: "facts" },
  pairs.filter(([, value]) => value !== null && value !== undefined && value !== "")
    .map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));

// --- the node -------------------------------------------------------------------------------------

/** The token comes with the address that `peerupgrade ui` opens, and stays in this tab. */
function takeToken() {
  const given = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!given) return;
  sessionStorage.setItem("token", given);
  history.replaceState(null, "", `${location.pathname}#now`);
}

function headers() {
  const token = sessionStorage.getItem("token");
  return token ? { Authorization: `Bearer ${token}` } : {};
}

const textOf = ({ error, hint }) => [error, hint].filter(Boolean).join(": ");

/** Read the JSON of a response. Anything else comes from a proxy. */
async function jsonOf(response) {
  if (response.headers.get("Content-Type")?.includes("json")) return response.json();
  const problem = `a proxy answered with status ${response.status}`;
  if (response.status !== 401) throw new Error(problem);
  sessionStorage.removeItem("token"); // it has replaced the password of the proxy
  throw new Error(`${problem}: its login uses the header Authorization, so let it send the node's token; in nginx: proxy_set_header Authorization "Bearer TOKEN"`);
}

async function call(path, body) {
  const options = body ? { method: "POST", body: JSON.stringify(body) } : {};
  const response = await fetch(path, { ...options, headers: { "Content-Type": "application/json", ...headers() } });
  const answer = await jsonOf(response);
  if (!response.ok) throw Object.assign(new Error(textOf(answer)), { status: response.status });
  return answer;
}

/** Follow the cluster; each message has what changed since the last one. */
async function follow() {
  for (;;) {
    try {
      const response = await fetch("v1/board", { headers: headers() });
      if ([401, 403].includes(response.status)) return askForToken(textOf(await jsonOf(response)), follow);
      if (!response.ok) throw new Error((await jsonOf(response)).error);
      state.members.clear();
      state.names = null;
      await read(response.body.pipeThrough(new TextDecoderStream()).getReader());
      throw new Error("the node has closed the connection");
    } catch (error) {
      state.lost = `No connection to the node: ${error.message}. Trying again.`;
      draw();
    }
    await new Promise((resume) => setTimeout(resume, RETRY_MS));
  }
}

async function read(reader) {
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) if (line.startsWith("data: ")) receive(JSON.parse(line.slice(6)));
  }
}

function receive(board) {
  const revision = state.cluster?.revision;
  for (const part of PARTS) if (board[part]) state[part] = board[part];
  state.urgent = new Set(state.concerns.filter((one) => one.urgent).flatMap((one) => one.subjects));
  const known = state.members.size;
  for (const member of board.members) state.members.set(member.name, member);
  if (state.members.size !== known || board.gone.length) state.names = null;
  for (const name of board.gone) state.members.delete(name);
  Object.assign(state, { lost: "", note: board.note, answeredBy: board.answered_by });
  state.skewMs = board.now_ms - Date.now();
  if (revision !== state.cluster?.revision) LOADED[view().name]?.();
  draw();
}

// --- actions --------------------------------------------------------------------------------------

const REASON = { name: "reason", label: "Reason, for the history", required: true };
const ACTIONS = {
  hold: ["Hold the acting version", "v1/hold", "No node switches to a newer version until somebody releases the hold.", REASON],
  release: ["Release the hold", "v1/release", "The acting version may rise again.", REASON],
  start: ["Start a rollout", "v1/upgrade/start", "Every node is taken down, upgraded and brought back, in the order of the plan.",
    { name: "version", label: "Version to install", required: true }, { name: "strategy.budget", label: "Nodes that may be down at the same time", value: STRATEGY.budget, type: "number", min: 1 },
    { name: "strategy.soak_s", label: "Seconds that an upgraded node must run before the next one is taken down", value: STRATEGY.soak_s, type: "number", min: 0 },
    { name: "strategy.bake_s", label: "Seconds that all nodes must run it before the acting version rises", value: STRATEGY.bake_s, type: "number", min: 0 }, REASON],
  restart: ["Restart all nodes", "v1/task/start", "Every node is taken down, restarted and brought back, one after the other. Nothing is installed.",
    { name: "strategy.budget", label: "Nodes that may be down at the same time", value: STRATEGY.budget, type: "number", min: 1 }, REASON],
  pause: ["Pause the rollout", "v1/upgrade/pause", "No further node is taken down. Nodes that are down finish their upgrade.", REASON],
  resume: ["Resume the rollout", "v1/upgrade/resume", "The next nodes are taken down.", REASON],
  abort: ["Abort the rollout", "v1/upgrade/abort", "It ends once the nodes that are down are back. With a rollback, upgraded nodes get their previous version.",
    { name: "rollback", label: "Roll back", type: "checkbox" }, REASON],
  retry: ["Retry the failed step", "v1/upgrade/retry", "The node runs the step again.", REASON],
  rollback: ["Roll back all nodes", "v1/upgrade/abort", "Every upgraded node gets its previous version, and the rollout ends.",
    { name: "rollback", type: "hidden", value: true }, REASON],
  skip: ["Skip the node", "v1/upgrade/skip", "The rollout goes on without it. It holds back the acting version until it is upgraded.", REASON],
  exclude: ["Exclude the member", "v1/exclude", "The cluster no longer waits for it. It returns only as a new member.",
    { name: "confirm_stopped", label: "I have checked that its process is stopped", type: "checkbox" }, REASON],
  pauseData: ["Pause the conversion", "v1/data/pause", "Records are left in their present format for now.", REASON],
  resumeData: ["Resume the conversion", "v1/data/resume", "The remaining records are converted.", REASON],
};

const ABOUT_ONE = ["retry", "skip", "exclude"];

/** A button for an action on the whole cluster, or on these nodes. */
function actionButton(action, subjects = []) {
  const names = ABOUT_ONE.includes(action) ? subjects : [];
  return h("button", { type: "button", click: () => open(action, names) }, titleOf(action, names));
}

const titleOf = (action, names) => ACTIONS[action][0] + (names.length > 3 ? `: ${names.length} nodes` : names.length ? `: ${names.join(", ")}` : "");
const buttons = (...shown) => (shown.flat(Infinity).some(Boolean) ? h("div", { class: "buttons" }, shown) : null);

function field({ name, label, type = "text", required = false, value, min }) {
  const input = h("input", { name, type, required, value, min, autocomplete: "off" });
  if (type === "hidden") return input;
  return type === "checkbox" ? h("label", { class: "check" }, input, label) : h("label", {}, label, input);
}

function open(action, names) {
  const [, path, effect, ...fields] = ACTIONS[action];
  const title = titleOf(action, names);
  const by = { name: "by", label: "Your name", required: true, value: localStorage.getItem("by") || "" };
  const error = h("p", { class: "error", role: "alert" });
  const form = h("form", { method: "dialog" },
    h("h2", { id: "dialog-title" }, title), h("p", {}, effect),
    [by, ...fields].map(field), error,
    buttons(h("button", { class: "main" }, ACTIONS[action][0]), h("button", { type: "button", click: () => byId("dialog").close() }, "Cancel")));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    try {
      await ask(path, form, names);
      byId("dialog").close();
      await report(title);
    } catch (problem) {
      if (problem.status === 401) return askForToken(problem.message, retry);
      error.replaceChildren(problem.message, problem.status === 403 ? buttons(h("button", { type: "button", click: () => askForToken(problem.message, retry) }, "Use another token")) : "");
    }
  });
  const retry = () => { show(form); form.requestSubmit(); };
  show(form);
}

async function ask(path, form, names) {
  const body = {};
  for (const input of form.querySelectorAll("input")) {
    const value = input.type === "hidden" ? true : input.type === "checkbox" ? input.checked : input.type === "number" ? Number(input.value) : input.value.trim();
    const [outer, inner] = input.name.split(".");
    if (inner) body[outer] = { ...body[outer], [inner]: value };
    else body[outer] = value;
  }
  localStorage.setItem("by", body.by);
  if (!names.length) await call(path, body);
  for (const name of names) await call(path, { ...body, name });
}

/** Show the entry that an action has left in the history. */
async function report(title) {
  const { entries } = await call("v1/history?count=1");
  const entry = entries[0];
  tell(`${title}: done.${entry ? ` History: ${words(entry.kind)}, by ${entry.by}, revision ${entry.revision}.` : ""}`);
}

function tell(text) {
  byId("done").textContent = text;
  setTimeout(() => { if (byId("done").textContent === text) byId("done").textContent = ""; }, 8000);
}

function show(content) {
  const dialog = byId("dialog");
  dialog.replaceChildren(content);
  if (!dialog.open) dialog.showModal();
}

/** Ask for the token, because of this problem, and then go on. */
function askForToken(problem, goOn) {
  const form = h("form", { method: "dialog" }, h("h2", { id: "dialog-title" }, "The node's token"),
    h("p", { class: "error" }, problem),
    h("p", {}, "This needs the token of the node. On the node's machine, the command peerupgrade ui opens this page with it."),
    field({ name: "token", label: "Token", type: "password", required: true }), buttons(h("button", { class: "main" }, "Continue")));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    sessionStorage.setItem("token", form.elements.token.value.trim());
    byId("dialog").close();
    if (state.lost && goOn !== follow) follow();
    goOn();
  });
  show(form);
}

// --- views ----------------------------------------------------------------------------------------

/** Say who paused something and why; some reasons name the node already. */
const reasonOf = ({ by, reason }) => (reason.startsWith(`${by}: `) ? reason : `${by}: ${reason}`);

const isDown = (member) => member.state !== "serving";

/** The members by name; their order changes only when one comes or goes. */
function sorted() {
  state.names ??= [...state.members.keys()].sort(inOrder);
  return state.names.map((name) => state.members.get(name)).filter((one) => one.registered !== false);
}

function versionOrder() {
  const found = Object.keys(state.cluster?.members_by_installed || {});
  return new Map(found.map((version, at) => [version, Math.min(at, 4)]));
}

/** Show one member in its cell; most members have not changed since the last time. */
function fill(cell, member, order, named) {
  const hasFailed = member.state === "unhealthy" && !state.upgrade?.rollout;
  const version = hasFailed || state.urgent.has(member.name) ? "urgent" : `v${order.get(member.installed) ?? 4}`;
  if (cell.member === member && cell.version === version) return;
  const mark = version === "urgent" ? "!" : isDown(member) ? "\u2026" : "";
  Object.assign(cell, { member, version });
  cell.className = version + (member.operating === member.installed ? "" : " waits");
  cell.title = `${member.name}: ${member.installed} installed, operates at ${member.operating || "nothing"}, ${words(member.state)}`;
  cell.textContent = named ? `${mark} ${member.name}` : mark;
}

/** Fill the grids of all zones, which `patch` leaves alone. */
function fillGrids() {
  const order = versionOrder();
  const zones = group(sorted());
  const named = state.members.size <= NAMES_MAX;
  for (const grid of document.querySelectorAll("[data-zone]")) {
    const members = zones.get(grid.dataset.zone) || [];
    while (grid.childElementCount > members.length) grid.lastChild.remove();
    while (grid.childElementCount < members.length) grid.append(h("i"));
    members.forEach((member, at) => fill(grid.children[at], member, order, named));
  }
}

function grid(members) {
  const named = members.length <= NAMES_MAX;
  const zones = [...group(members)].sort(([a], [b]) => inOrder(a, b));
  const parts = zones.map(([zone, inside]) => [
    zone || zones.length > 1 ? h("h3", {}, zone ? `Zone ${zone}` : "No zone") : null,
    h("div", { class: named ? "cells" : "cells many", role: "img", "aria-label": summary(inside), "data-zone": zone }),
  ]);
  const legend = [...versionOrder()].map(([version, at]) => h("span", {}, h("i", { class: `v${at}` }), `${version} on ${number(state.cluster.members_by_installed[version])}`));
  return [h("p", { class: "legend" }, legend, h("span", {}, h("i", { class: "v0 waits" }), "waits for the acting version"), h("span", {}, h("i", { class: "v0" }, "\u2026"), "does not serve now"), h("span", {}, h("i", { class: "urgent" }, "!"), "needs an operator")), parts];
}

function group(members) {
  const zones = new Map();
  for (const one of members) {
    if (!zones.has(one.zone)) zones.set(one.zone, []);
    zones.get(one.zone).push(one);
  }
  return zones;
}

function summary(members) {
  const count = new Map();
  for (const one of members) {
    const text = `${one.installed} ${words(one.state)}`;
    count.set(text, (count.get(text) || 0) + 1);
  }
  return `${members.length} nodes: ${[...count].map(([text, times]) => `${times} with ${text}`).join(", ")}`;
}

function concerns(found = state.concerns) {
  if (!found.length) return [];
  return [h("h2", {}, "What it waits for"), h("ul", { class: "concerns" }, found.map((one) =>
    h("li", { class: one.urgent ? "urgent" : null },
      h("strong", {}, words(one.code), one.subjects.length > 3 ? `: ${one.subjects.length} nodes` : one.subjects.length ? `: ${one.subjects.join(", ")}` : "", one.since_ms ? `, for ${since(one.since_ms)}` : ""),
      h("p", {}, one.evidence), one.remedy ? h("p", {}, `To do: ${one.remedy}`) : null,
      buttons(one.actions.map((action) => actionButton(action, one.subjects))))))];
}

function memberTable(members) {
  const wanted = state.filter.toLowerCase();
  const found = members.filter((one) => `${one.name} ${one.zone} ${one.installed} ${one.state}`.toLowerCase().includes(wanted));
  const rank = (one) => (state.urgent.has(one.name) ? 0 : isDown(one) ? 1 : 2);
  const worstFirst = found.sort((a, b) => rank(a) - rank(b));
  const rows = worstFirst.slice(0, NODES_MAX).map((one) => [one.name, one.zone || "-", one.installed, one.operating, words(one.state) + (one.state_since_ms && isDown(one) ? ` for ${since(one.state_since_ms)}` : ""), one.health?.note || one.callback_failure || ""]);
  const more = found.length > NODES_MAX ? h("p", { class: "dim" }, `${number(found.length - NODES_MAX)} more: filter to see them`) : null;
  return [table(["Node", "Zone", "Installed", "Operates at", "State", "Note"], rows), more];
}

function filterField(label) {
  return h("label", {}, `${label} `, h("input", { type: "search", value: state.filter, input: (event) => { state.filter = event.target.value; draw(); } }));
}

/** The nodes of a rollout; in a large one, those that are done are only in the timeline. */
function rolloutTable(members) {
  const rank = (one) => (state.urgent.has(one.name) ? 0 : one.state === "in_progress" ? 1 : 2);
  const shown = members.length > NODES_MAX ? members.filter((one) => one.state !== "done").sort((a, b) => rank(a) - rank(b)).slice(0, NODES_MAX) : members;
  const step = (one) => (one.step_state === "ended" ? `${one.step}d` : `${one.step} ${words(one.step_state)}${one.attempt > 1 ? `, attempt ${one.attempt}` : ""}`);
  return [table(["Node", "State", "Step", "For", "Note"], shown.map((one) => [
    one.name, words(one.state), one.step && ["in_progress", "waiting"].includes(one.state) ? step(one) : "",
    one.state === "in_progress" ? since(one.changed_at_ms) : "", one.note || one.health?.note || ""])),
    shown.length < members.length ? h("p", { class: "dim" }, `${number(members.length - shown.length)} more`) : null];
}

const DRAWN = {
  now() {
    const { cluster } = state;
    const members = sorted();
    return [
      facts([
        ["Acting version", cluster.acting || "none yet"], ["Rising to", cluster.raising_to], ["On probation", cluster.provisional],
        ["Data version", cluster.data],
        ["Nodes", number(members.length)], ["Master", cluster.master], ["Hold", cluster.hold && `${cluster.hold.by}: ${cluster.hold.reason}`],
      ]),
      buttons(cluster.hold ? actionButton("release") : actionButton("hold"), state.upgrade?.rollout ? null : actionButton("start")),
      concerns(), h("h2", {}, "Nodes"), grid(members), h("p", {}, filterField("Find nodes")), memberTable(members),
    ];
  },

  rollout() {
    const { rollout, last_rollout: last, last_task: task, warnings } = state.upgrade;
    const ended = last && h("p", {}, `Last rollout: to ${last.version}, ${last.outcome} at ${moment(last.ended_at_ms)}, took ${span(last.duration_s)}.`, last.cause ? ` ${last.cause}` : "");
    if (!rollout) return [h("p", {}, "No rollout is in progress."), ended,
      last || task ? timeline() : null,
      task && h("p", {}, `Last task: ${task.task}, ${task.outcome} at ${moment(task.ended_at_ms)}, took ${span(task.duration_s)}.`),
      buttons(actionButton("start"), actionButton("restart"))];
    const chosen = Object.entries(rollout.strategy || {}).filter(([, value]) => value && value.length !== 0);
    return [
      facts([rollout.task ? ["Task", rollout.task] : ["To version", rollout.version], ["Nodes done", `${rollout.done} of ${rollout.total}`], ["Started", `${since(rollout.started_at_ms)} ago, by ${rollout.by}`],
        ["Time left", rollout.remaining_s && `about ${span(rollout.remaining_s)}`], ["Paused", rollout.pause && `for ${since(rollout.pause.at_ms)}, by ${rollout.pause.by}`], ["Rolls back", rollout.rollback ? rollout.cause || "yes" : null]]),
      h("p", {}, h("progress", { max: rollout.total, value: rollout.done, "aria-label": "Nodes done" })),
      buttons(rollout.pause ? actionButton("resume") : actionButton("pause"), actionButton("abort")),
      concerns(), warnings.map((text) => h("p", {}, `Note: ${text}`)), timeline(), h("h2", {}, "Nodes, in their order"),
      rolloutTable(rollout.members),
      h("p", { class: "dim" }, `Options: ${chosen.map(([name, value]) => `${words(name)} ${value}`).join(", ")}`), ended,
    ];
  },

  raises() {
    if (!state.raises) return [h("p", {}, "Loading ...")];
    if (!state.raises.length) return [h("p", {}, "The acting version has not risen yet.")];
    const shown = shownRaise();
    const ms = (value) => `${number(Math.round(value * 10) / 10)} ms`;
    const link = (one) => h("a", { href: `#raises/${one.at_ms}` }, moment(one.at_ms));
    return [
      h("p", {}, h("img", { class: "chart", src: state.picture?.at === shown.at_ms ? state.picture.source : null, alt: `${number(shown.nodes)} nodes switched to ${shown.version} in ${ms(shown.settled_ms)}` })),
      h("h2", {}, "The last nodes to confirm it"), table(["Node", "Confirmed after"], shown.slowest.map((one) => [one.name, ms(one.confirmed_ms)])),
      h("h2", {}, "Latest raises"), table(["Time", "To version", "Nodes", "Acting version rose after", "All confirmed after", "Master"],
        state.raises.map((one) => [link(one), one.version, number(one.nodes), ms(one.raised_ms), ms(one.settled_ms), one.master])),
    ];
  },

  data() {
    const { collections, steps, data, data_pause: pause } = state.cluster;
    if (!collections?.length && !steps?.length) return [h("p", {}, "This cluster shares no data in collections.")];
    return [
      facts([["Data version", data], ["Paused", pause && reasonOf(pause)]]),
      buttons(pause ? actionButton("resumeData") : actionButton("pauseData")),
      (collections || []).map((one) => [h("h2", {}, one.name), h("progress", { max: 1, value: one.progress ?? 1, "aria-label": `${one.name} converted` }),
        table(["Format", "Records"], Object.entries(one.records_by_format).map(([format, count]) => [format, number(count)])),
        facts([["To convert", number(one.to_convert)], ["Time left", one.to_convert ? `about ${span(one.remaining_s)}` : null], ["By", one.to_convert ? one.converter : null],
          ["Could not be converted", one.parked ? number(one.parked) : null], ["Set aside", one.skipped ? number(one.skipped) : null]])]),
      steps?.length ? [h("h2", {}, "Steps"), table(["Version", "Step", "Progress", "Problem"], steps.map((one) => [one.version, `${words(one.phase)} ${one.name}`, one.finished ? "done" : `${Math.round((one.progress || 0) * 100)} %`, one.failure]))] : [],
      concerns(state.concerns.filter((one) => ["parked", "no_codec", "converting", "migration", "before_step"].includes(one.code))),
    ];
  },

  history() {
    if (!state.history) return [h("p", {}, "Loading ...")];
    const chosen = view().detail;
    const wanted = state.filter.toLowerCase();
    const found = state.history.filter((one) => chosen ? one.id === chosen : `${one.kind} ${one.by} ${one.inputs}`.toLowerCase().includes(wanted));
    const why = ({ id, inputs }) => (chosen || inputs.length <= WHY_CHARS_MAX ? inputs : [inputs.slice(0, WHY_CHARS_MAX).replace(/ \S*$/, " "), h("a", { href: `#history/${id}` }, "show all")]);
    const rows = found.slice(0, ROWS_MAX).map((one) => [h("a", { href: `#history/${one.id}` }, moment(one.at_ms)), words(one.kind), one.by, one.before === one.after ? one.after : `${one.before || "-"} to ${one.after}`, why(one)]);
    return [
      chosen ? h("p", {}, h("a", { href: "#history" }, "All entries")) : h("p", {}, filterField("Find entries")),
      table(["Time", "Change", "By", "Acting version", "Why"], rows),
      buttons(h("button", { type: "button", click: () => save("history.json", "application/json", JSON.stringify(found, null, 2)) }, "Save as JSON")),
    ];
  },
};

async function loadHistory() {
  state.history = (await call("v1/history?count=1000")).entries;
  draw();
}

const shownRaise = () => state.raises.find((one) => String(one.at_ms) === view().detail) || state.raises[0];

/** The width that a picture has on this screen: its texts are as large as those of the page. */
const pictureWidth = (most) => Math.max(300, Math.min(most, byId("main").clientWidth - 32));

/** Load the latest raises, and the picture of the one that is shown. */
async function loadRaises() {
  state.raises = (await call("v1/raises")).raises;
  const at = shownRaise()?.at_ms, width = pictureWidth(900);
  if (at && (state.picture?.at !== at || state.picture.width !== width)) {
    const response = await fetch(`v1/raises/picture?at_ms=${at}&width=${width}`, { headers: headers() });
    state.picture = { at, width, source: `data:image/svg+xml,${encodeURIComponent(await response.text())}` };
  }
  draw();
}

/** Load the picture of the latest rollout. */
async function loadTimeline() {
  if (!state.upgrade?.rollout && !state.upgrade?.last_rollout && !state.upgrade?.last_task) return;
  const response = await fetch(`v1/upgrade/picture?width=${pictureWidth(1000)}`, { headers: headers() });
  state.timeline = response.ok ? await response.text() : null;
  draw();
}

const timeline = () => (state.timeline ? [h("h2", {}, "Timeline"),
  h("p", {}, h("img", { class: "timeline", src: `data:image/svg+xml,${encodeURIComponent(state.timeline)}`, alt: "Steps of each node over time" })),
  buttons(h("button", { type: "button", click: () => save("rollout.svg", "image/svg+xml", state.timeline) }, "Save the picture"))] : null);

const LOADED = { rollout: loadTimeline, history: loadHistory, raises: loadRaises };

function save(name, type, content) {
  const address = URL.createObjectURL(new Blob([content], { type }));
  h("a", { href: address, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(address), 1000);
}

// --- drawing --------------------------------------------------------------------------------------

function view() {
  const [name, detail] = location.hash.slice(1).split("/");
  return { name: name in VIEWS ? name : "now", detail };
}

let isDue = false;

/** Draw everything again before the next frame. */
function draw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    const { name } = view();
    const links = Object.entries(VIEWS).map(([key, title]) => h("a", { href: `#${key}`, "aria-current": key === name ? "page" : null }, title));
    patch(byId("views"), h("nav", { id: "views", "aria-label": "Views" }, links));
    const problem = state.lost || state.note;
    patch(byId("connection"), h("p", { id: "connection", role: "status", class: problem ? "lost" : "" }, problem || `Live from ${state.answeredBy}`));
    if (!state.cluster) return;
    const { state: how, text } = state.lost ? { state: "unknown", text: "The state of the cluster is not known" } : state.headline;
    byId("name").textContent = state.name;
    document.title = `${how === "urgent" ? "! " : ""}${state.name} - peerupgrade`;
    const parts = DRAWN[name]();
    patch(byId("main"), h("main", { id: "main", tabindex: -1 }, h("p", { id: "headline", role: "status", class: how }, text), h("h1", {}, VIEWS[name]), parts));
    fillGrids();
  });
}

function enter() {
  state.filter = "";
  LOADED[view().name]?.();
  draw();
  byId("main").focus();
}

takeToken();
addEventListener("hashchange", enter);
setInterval(() => {
  if (view().name === "rollout" && state.upgrade?.rollout) loadTimeline();
  draw();
}, DRAW_MS);
LOADED[view().name]?.();
draw();
follow();
