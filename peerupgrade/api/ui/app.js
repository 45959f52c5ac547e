// The live page of a cluster. `follow` keeps `state` current, `draw` shows it, and `ask` changes the
// cluster. Texts from the cluster are only ever inserted as text, never as HTML. The node puts
// two constants before this script: STRATEGY has the usual options of a rollout, and WORDS has the
// vocabulary of api/screen_words.py.

const VIEWS = { now: "Now", rollout: "Rollout", raises: "Raises", data: "Data", history: "History" };
const NAMES_MAX = 60; // the tiles of more nodes show only their version
const VERSIONS_MAX = 600; // the tiles of more nodes have no text
const ROWS_MAX = 100;
const WHY_CHARS_MAX = 240; // the entry's own page has the rest
const NODES_MAX = 25; // more are found by their name
const RETRY_MS = 2000;
const DRAW_MS = 5000; // the time goes on, even if nothing happens
const PARTS = ["name", "cluster", "upgrade", "why", "headline", "concerns", "warnings"];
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

/** What a node of the document stands for. An element with `data-key` is never reused for anything else. */
const identity = (node) => `${node.nodeName} ${node.id ?? ""} ${node.dataset?.key ?? ""}`;

/**
 * Make a part of the page equal to a freshly drawn one, so that focus, selection and scrolling stay.
 *
 * Nothing else may change these elements or keep state in them: whatever `patch` does not copy
 * would survive in an element that shows something else by now.
 */
function patch(old, now) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== now.data) old.data = now.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of ["onclick", "oninput"]) old[name] = now[name];
  if (old.nodeName === "INPUT" && old.value !== now.value) old.value = now.value; // typing detaches it from the attribute
  const unused = groupBy(old.childNodes, identity);
  const children = [...now.childNodes].map((child) => {
    const kept = unused.get(identity(child))?.shift();
    if (kept) patch(kept, child);
    return kept ?? child;
  });
  // Remove first, so that the others need not move. An element that moves loses the focus.
  for (const child of [...unused.values()].flat()) child.remove();
  let next = old.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else old.insertBefore(child, next);
  }
}

function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}

/** A part of a view, which keeps its elements when other parts come and go. It is left out if it is empty. */
const part = (key, ...children) => (children.flat(Infinity).some(Boolean) ? h("section", { class: key, "data-key": key }, children) : null);

const words = (text) => (text || "").replaceAll("_", " ");
const number = (value) => (value ?? 0).toLocaleString("en-GB");
const nodes = (count) => `${number(count)} ${count === 1 ? "node" : "nodes"}`;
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

const clockMs = () => Date.now() + state.skewMs; // the time of the store
const since = (atMs) => (atMs ? span(Math.max(0, clockMs() - atMs) / 1000) : "-");
const moment = (atMs) => (atMs ? new Date(atMs).toLocaleString("en-GB") : "-");

function table(heads, rows) {
  const cells = (tag, row) => row.map((cell, at) => h(tag, tag === "th" ? { scope: "col" } : { "data-head": heads[at], class: ["", "-", null, undefined].includes(cell) ? "none" : null }, cell ?? "-"));
  const body = rows.map((row) => h("tr", {}, cells("td", row)));
  return h("div", { class: "scroll", "data-key": heads.join(), tabindex: 0, role: "region", "aria-label": heads.join(", ") },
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
  hold: ["Hold the acting version", "v1/hold", "No node switches to a newer version until an operator releases the hold.", REASON],
  release: ["Release the hold", "v1/release", "Your own holds end, or all of them if you have had none within a day. Without any hold, the acting version may rise again.",
    { name: "owner", label: "To end the holds of somebody else instead, their name" }, REASON],
  endBake: ["End the bake time", "v1/bake/end", "The acting version rises to the newest one that all nodes have, without waiting any longer. From then on, the previous release is refused.", REASON],
  start: ["Start a rollout", "v1/upgrade/start", "Every node is taken down, upgraded and brought back, in the order of the plan.",
    { name: "version", label: "Version to install", required: true }, { name: "strategy.budget", label: "Nodes that may be down at the same time", value: STRATEGY.budget, type: "number", min: 1 },
    { name: "strategy.soak_s", label: "Seconds that an upgraded node must run before the next one is taken down", value: STRATEGY.soak_s, type: "number", min: 0 },
    { name: "strategy.bake_s", label: "Seconds that all nodes must run it before the acting version rises, unless their setting bake_s is longer", value: STRATEGY.bake_s, type: "number", min: 0 }, REASON],
  restart: ["Restart all nodes", "v1/task/start", "Every node is taken down, restarted and brought back, one after the other. Nothing is installed.",
    { name: "strategy.budget", label: "Nodes that may be down at the same time", value: STRATEGY.budget, type: "number", min: 1 }, REASON],
  pause: ["Pause the rollout", "v1/upgrade/pause", "No further node is taken down. Nodes that are down finish their upgrade.", REASON],
  resume: ["Resume the rollout", "v1/upgrade/resume", "The next nodes are taken down.", REASON],
  abort: ["Abort the rollout", "v1/upgrade/abort", "It ends once the nodes that are down are back. Every node keeps the release that it has.", REASON],
  retry: ["Retry the failed step", "v1/upgrade/retry", "The node runs the step again.", REASON],
  rollback: ["Roll back all nodes", "v1/downgrade/start", "Every node returns to this release. A rollout that is in progress is aborted. If this release fails and no node serves, one node may get the newer release back, so pause the rollout before you restore a database.",
    { name: "version", label: "Version to return to", required: true }, { name: "install", type: "hidden", value: true }, REASON],
  skip: ["Skip the node", "v1/upgrade/skip", "The rollout goes on without it. It holds back the acting version until it is upgraded.", REASON],
  exclude: ["Exclude the member", "v1/exclude", "The cluster no longer waits for it. It returns only as a new member. This neither stops nor drains its program, which may still be serving after its agent has stopped.",
    { name: "confirm_stopped", label: "I have checked that its node and its program have stopped", type: "checkbox" }, REASON],
  pauseData: ["Pause the conversion", "v1/data/pause", "Records are left in their present format for now.", REASON],
  resumeData: ["Resume the conversion", "v1/data/resume", "The remaining records are converted.", REASON],
};

const ABOUT_ONE = ["retry", "skip", "exclude"];

/** A button for an action on the whole cluster, or on these nodes. `values` fill in its form. */
function actionButton(action, subjects = [], values = {}) {
  const names = ABOUT_ONE.includes(action) ? subjects : [];
  // With its key, a button that has the focus never turns into another action.
  return h("button", { type: "button", "data-key": action, click: () => open(action, names, values) }, titleOf(action, names));
}

const FOR_SEVERAL = { retry: "Retry the failed step on", skip: "Skip", exclude: "Exclude" };

function titleOf(action, names) {
  if (names.length < 2) return [ACTIONS[action][0], ...names].join(": ");
  return `${FOR_SEVERAL[action]} ${names.length > 3 ? `${names.length} nodes` : new Intl.ListFormat("en-GB").format(names)}`;
}

const buttons = (...shown) => (shown.flat(Infinity).some(Boolean) ? h("div", { class: "buttons" }, shown) : null);

function field({ name, label, type = "text", required = false, value, min }) {
  const input = h("input", { name, type, required, value, min, autocomplete: "off" });
  if (type === "hidden") return input;
  return type === "checkbox" ? h("label", { class: "check" }, input, label) : h("label", {}, label, input);
}

function open(action, names, values) {
  const [, path, effect, ...fields] = ACTIONS[action];
  const title = titleOf(action, names);
  const by = { name: "by", label: "Your name", required: true, value: localStorage.getItem("by") || "" };
  const error = h("p", { class: "error", role: "alert" });
  const form = h("form", { method: "dialog" },
    h("h2", { id: "dialog-title" }, title), h("p", {}, effect),
    [by, ...fields].map((one) => field({ ...one, value: values[one.name] ?? one.value })), error,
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
    if (value === "" && !input.required) continue; // the node then uses its default
    if (inner) body[outer] = { ...body[outer], [inner]: value };
    else body[outer] = value;
  }
  localStorage.setItem("by", body.by);
  if (!names.length) await call(path, body).catch((problem) => {
    // A token with the scope `operate` may roll back a rollout only as an abort.
    const isAbort = problem.status === 403 && body.install && canRollBack(state.upgrade.rollout) && body.version === state.upgrade.rollback_to;
    if (!isAbort) throw problem;
    return call("v1/upgrade/abort", { by: body.by, reason: body.reason, rollback: true });
  });
  for (const name of names) await call(path, { ...body, name });
}

/** Show the entry that an action has left in the history. */
async function report(title) {
  const { entries } = await call("v1/history?count=20");
  const entry = entries.find((one) => !one.routine);
  tell(`${title}: done.${entry ? ` History: ${words(entry.kind)}, by ${entry.shown_by}, revision ${entry.revision}.` : ""}`);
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

// The node chooses the words. After a reconnection, or behind a load balancer, it may have another
// release than this script. Whatever it has no word for is then shown under its exact name.
const shownStep = (step) => WORDS.steps[step] ?? step;
const shownState = (member) => words(WORDS.states[member.state] ?? member.state);
const shownCode = (code) => words(WORDS.codes[code] ?? code);

const OPTION_TEXTS = {
  budget: (value) => `at most ${typeof value === "number" ? nodes(value) : `${value} of the nodes`} down`,
  canary: (count) => `pause after ${nodes(count)}`,
  one_zone: () => "one zone at a time",
  windows: (windows) => `only ${windows.join(" or ")}`,
  failures: (count) => `${nodes(count)} may fail`,
  on_unhealthy: (reaction) => WORDS.on_unhealthy[reaction],
  preparing: (count) => `prepare ${nodes(count)} at a time`,
  order_by: (label) => `by the label ${label}`,
};

function optionText([name, value]) {
  if (name.endsWith("_s")) return `${words(name.slice(0, -2))} ${value < 60 ? `${value} s` : span(value)}`;
  return OPTION_TEXTS[name]?.(value) ?? `${words(name)} ${value}`;
}

function shownHeadline() {
  if (state.lost) return { state: "unknown", text: "The state of the cluster is not known" };
  return { ...state.headline, text: state.headline.shown_text };
}

const isDown = (member) => member.state !== "serving";

/** The members by name; their order changes only when one comes or goes. */
function sorted() {
  state.names ??= [...state.members.keys()].sort(inOrder);
  return state.names.map((name) => state.members.get(name)).filter((one) => one.registered !== false);
}

/** The colour of a release: "new" or "old" during an upgrade, "other" for a third one, and else "same". */
function colourOf(version) {
  const { cluster, upgrade: { rollout } } = state;
  const installed = Object.keys(cluster.members_by_installed); // the newest comes first
  const target = rollout && !rollout.task ? rollout.version : null;
  if (!target && !cluster.upgrade && installed.length <= 1) return "same";
  if (rollout?.downgrade) return version === target ? "old" : "new";
  if (version === (target ?? installed[0])) return "new";
  return version === installed.at(-1) || version === cluster.acting ? "old" : "other";
}

/** The three versions, in the order in which an upgrade changes them. */
function versions() {
  const { members_by_installed: installed, acting, raising_to: next, provisional, settled, data } = state.cluster;
  const card = (name, value, note) => h("div", {}, h("dt", {}, name), h("dd", {}, value), h("dd", { class: "note" }, note));
  const releases = Object.entries(installed).map(([version, count]) =>
    [h("span", { class: "release" }, h("b", { class: colourOf(version) }, version), " ", h("small", {}, `on ${nodes(count)}`)), " "]);
  const change = next ? `Rising to ${next}` : provisional ? `${provisional} is on probation` : acting && settled === false ? "The nodes are switching to it" : "";
  return h("dl", { class: "versions" },
    card("Installed", releases.length ? releases : "none", "The software on the nodes"),
    card("Acting version", acting || "none yet", change || "How the whole cluster behaves"),
    card("Data version", data || "none yet", "The oldest format in shared data"));
}

function rolloutTitle({ task, version, rollback, downgrade, prepare_only: onlyPrepares }) {
  if (task) return `Task ${task}`;
  if (rollback) return `Rollback of ${version}`;
  return `${downgrade ? "Rollback to" : onlyPrepares ? "Preparation of" : "Upgrade to"} ${version}`;
}

const timeLeft = (seconds) => (seconds > 0 ? `about ${span(Math.max(1, seconds))} left` : "");

/** What the cluster works on: a title, the share that is done, and a note. Null if it is at rest. */
function work() {
  const { cluster, upgrade: { rollout } } = state;
  if (rollout) {
    const note = rollout.aborted ? "aborted" : rollout.pause ? `paused for ${since(rollout.pause.at_ms)}` : timeLeft(rollout.remaining_s) || "time left not known yet";
    return [rolloutTitle(rollout), rollout.done / (rollout.total || 1), note];
  }
  const installed = Object.entries(cluster.members_by_installed);
  if (installed.length > 1) return [`Upgrade to ${installed[0][0]}`, installed[0][1] / cluster.member_count, state.headline.stopped ? "stopped" : ""];
  const { bake } = cluster;
  if (bake?.ends_at_ms > clockMs()) {
    const leftMs = bake.ends_at_ms - clockMs();
    return [`Bake time of ${bake.version}`, 1 - leftMs / (bake.ends_at_ms - bake.began_at_ms), timeLeft(leftMs / 1000)];
  }
  const converted = cluster.acting !== cluster.data && cluster.collections?.find((one) => one.to_convert);
  return converted ? [`Conversion of ${converted.name}`, converted.progress ?? 0, timeLeft(converted.remaining_s)] : null;
}

function progress() {
  const [title, share, note] = work() || [];
  if (!title) return null;
  return h("div", { class: "progress", "data-key": "progress" },
    h("p", {}, h("strong", {}, title), " ", h("span", {}, [`${Math.floor(share * 100)} %`, note].filter(Boolean).join(", "))),
    h("progress", { max: 1, value: share, "aria-label": title }));
}

/** Ephemeral nodes, whose policy is "serve", are replaced by their platform. Rollouts leave them alone. */
const canRollOut = () => sorted().some((one) => one.policy !== "serve");

const bakeButton = ({ bake }) => (bake && !bake.is_over ? actionButton("endBake") : null);

const canRollBack = (rollout) => rollout && !(rollout.task || rollout.downgrade || rollout.rollback);
const rolloutButtons = (rollout) => [actionButton(rollout.pause ? "resume" : "pause"), actionButton("abort"),
  canRollBack(rollout) ? actionButton("rollback", [], { version: state.upgrade.rollback_to }) : null];

/** The tile of a member. `turn` is its place in the rollout, if there is one. */
function tile(member, turn, size) {
  const isUrgent = state.urgent.has(member.name) || (member.state === "unhealthy" && !state.upgrade.rollout);
  const hasTurn = turn?.state === "in_progress";
  const isOut = hasTurn || isDown(member);
  const doing = hasTurn && turn.step ? `step: ${shownStep(turn.step)}` : shownState(member);
  const mark = isUrgent ? "!" : isOut ? "\u2026" : "";
  const content = {
    named: () => [h("span", {}, member.name), h("b", {}, member.installed), h("small", {}, `${isUrgent ? "! " : ""}${doing}`)],
    many: () => mark || h("span", {}, member.installed),
    crowd: () => mark,
  };
  const title = `${member.name} has ${member.installed} installed and operates at ${member.operating || "no version"} (${doing})`;
  const looks = [colourOf(member.installed), isOut && "down", isUrgent && "urgent"].filter(Boolean).join(" ");
  return h("i", { class: looks, "data-key": member.name, title }, content[size]());
}

function tiles(members) {
  const size = members.length <= NAMES_MAX ? "named" : members.length <= VERSIONS_MAX ? "many" : "crowd";
  const turns = new Map(state.upgrade.rollout?.members.map((one) => [one.name, one]));
  const zones = [...groupBy(members, (one) => one.zone)].sort(([a], [b]) => inOrder(a, b));
  const key = (looks, mark, text) => h("span", {}, h("i", { class: looks }, mark), text);
  return [
    zones.map(([zone, inside]) => [
      zone || zones.length > 1 ? h("h3", {}, zone ? `Zone ${zone}` : "No zone") : null,
      h("div", { class: `cells ${size}`, role: "img", "aria-label": summary(inside), "data-zone": zone }, inside.map((one) => tile(one, turns.get(one.name), size))),
    ]),
    // Tiles with names explain themselves.
    size === "named" ? null : h("p", { class: "legend" }, Object.keys(state.cluster.members_by_installed).map((version) => key(colourOf(version), "", version)),
      key("down", "\u2026", "is down, or being upgraded"), key("urgent", "!", "needs an operator")),
  ];
}

function summary(members) {
  const groups = groupBy(members, (one) => `${one.installed} ${shownState(one)}`);
  return `${nodes(members.length)}: ${[...groups].map(([text, inside]) => `${inside.length} with ${text}`).join(", ")}`;
}

const versionOf = (concern) => concern.ways.find((way) => way.act === "rollback")?.arguments?.[0] ?? state.upgrade.rollback_to;

const ownerOf = (concern) => (concern.code === "hold" && state.cluster.holds.find((one) => one.at_ms === concern.since_ms)?.by) || undefined;

const remedyOf = (concern) => [
  concern.remedy && !concern.in_progress ? h("p", {}, `What to do: ${concern.remedy}`) : null,
  buttons(concern.actions.map((action) => actionButton(action, concern.subjects, { version: versionOf(concern), owner: ownerOf(concern) }))),
];

/** The headline. It tells of the first concern, so the rest of that concern belongs here, and in no list. */
function banner({ state: how, text }) {
  const first = how === "unknown" ? null : state.concerns[0];
  return h("div", { id: "banner", class: how },
    h("p", { id: "headline", role: "status", class: how }, text),
    first && [text.includes(first.evidence) ? null : h("p", {}, first.evidence),
      first.since_ms && !first.in_progress ? h("p", { class: "dim" }, `This has lasted ${since(first.since_ms)}.`) : null, remedyOf(first)]);
}

/** The concerns after the first one; `codes` can choose among them. */
function concerns(codes) {
  const found = state.concerns.slice(1).filter((one) => !codes || codes.includes(one.code));
  if (!found.length) return null;
  const subjects = ({ subjects: names }) => (names.length > 3 ? `: ${nodes(names.length)}` : names.length ? `: ${names.join(", ")}` : "");
  return part("waiting", h("h2", {}, "It also waits for"), h("ul", { class: "concerns" }, found.map((one) =>
    h("li", { class: one.urgent ? "urgent" : null, "data-key": one.code },
      h("strong", {}, shownCode(one.code), subjects(one), one.since_ms ? `, for ${since(one.since_ms)}` : ""),
      h("p", {}, one.evidence), remedyOf(one)))));
}

/** What blocks nothing: the warnings, and what nothing has checked. */
function remarks() {
  const remark = (title, one) => h("p", {}, h("strong", {}, `${title}: `), `${one.text}. What to do: ${one.hint}`);
  return part("warnings", state.warnings.map((one) => remark(`Warning about ${one.subject}`, one)),
    state.why.unchecked.map((one) => remark("Not checked", one)));
}

function memberTable(members) {
  const wanted = state.filter.toLowerCase();
  const found = members.filter((one) => `${one.name} ${one.zone} ${one.installed} ${shownState(one)}`.toLowerCase().includes(wanted));
  const rank = (one) => (state.urgent.has(one.name) ? 0 : isDown(one) ? 1 : 2);
  const worstFirst = found.sort((a, b) => rank(a) - rank(b));
  const rows = worstFirst.slice(0, NODES_MAX).map((one) => [one.name, one.zone || "-", one.installed, one.operating, shownState(one) + (one.state_since_ms && isDown(one) ? ` for ${since(one.state_since_ms)}` : ""), one.health?.note || one.callback_failure || "", one.release_evidence]);
  const more = found.length > NODES_MAX ? h("p", { class: "dim" }, `${number(found.length - NODES_MAX)} more: filter to see them`) : null;
  return [table(["Node", "Zone", "Installed", "Operates at", "State", "Note", "Release"], rows), more];
}

function filterField(label) {
  const input = h("input", { type: "search", value: state.filter, input: (event) => { state.filter = event.target.value; draw(); } });
  return h("p", { "data-key": label }, h("label", {}, `${label} `, input));
}

/** The nodes of a rollout; in a large one, those that are done are only in the timeline. */
function rolloutTable(members) {
  const rank = (one) => (state.urgent.has(one.name) ? 0 : one.state === "in_progress" ? 1 : 2);
  const shown = members.length > NODES_MAX ? members.filter((one) => one.state !== "done").sort((a, b) => rank(a) - rank(b)).slice(0, NODES_MAX) : members;
  const step = (one) => (one.step === "prepare" && one.step_state === "ended" ? "prepared" : `${shownStep(one.step)} ${words(one.step_state)}${one.attempt > 1 ? `, attempt ${one.attempt}` : ""}`);
  return [table(["Node", "State", "Step", "For", "Note"], shown.map((one) => [
    one.name, words(one.state), one.step && ["in_progress", "waiting"].includes(one.state) ? step(one) : "",
    one.state === "in_progress" ? since(one.changed_at_ms) : "", one.note || one.health?.note || ""])),
    shown.length < members.length ? h("p", { class: "dim" }, `${number(members.length - shown.length)} more`) : null];
}

const DRAWN = {
  now() {
    const { cluster, upgrade: { rollout } } = state;
    const members = sorted();
    return [
      versions(),
      part("nodes", progress(),
        h("div", { class: "heading", "data-key": "heading" }, h("h2", {}, nodes(members.length)),
          buttons(rollout ? rolloutButtons(rollout) : canRollOut() ? actionButton("start") : null, bakeButton(cluster), actionButton(cluster.hold ? "release" : "hold"))),
        tiles(members)),
      concerns(),
      remarks(),
      part("jobs", cluster.jobs.length ? [h("h2", {}, "Master jobs"), table(["Job", "State", "Node", "For", "Note"], cluster.jobs.map((one) => [one.name, one.state, one.node || "-", since(one.since_ms), one.note]))] : null),
      part("details", h("h2", {}, "Details"),
        h("p", {}, cluster.master ? `The master is ${cluster.master}.` : "There is no master.", cluster.hold && ` The acting version is held by ${cluster.holds.map(reasonOf).join("; and by ")}`),
        filterField("Find nodes"), memberTable(members)),
    ];
  },

  rollout() {
    const { rollout, last_rollout: last, last_task: task, warnings } = state.upgrade;
    const ended = last && h("p", {}, `Last rollout: to ${last.version}, ${last.outcome} at ${moment(last.ended_at_ms)}, took ${span(last.duration_s)}.`, last.cause ? ` ${last.cause}` : "",
      last.unprepared.length ? ` The prepare step was skipped on ${last.unprepared.join(", ")}.` : "");
    if (!rollout) return [h("p", {}, "No rollout is in progress."), ended, remarks(),
      last || task ? timeline() : null,
      task && h("p", {}, `Last task: ${task.task}, ${task.outcome} at ${moment(task.ended_at_ms)}, took ${span(task.duration_s)}.`),
      canRollOut() ? buttons(actionButton("start"), actionButton("restart"))
        : h("p", {}, "No member takes part in rollouts. Ephemeral nodes are deployed and restarted by their platform.")];
    const chosen = Object.entries(rollout.strategy || {}).filter(([, value]) => value && value.length !== 0);
    return [
      part("nodes", progress(), buttons(rolloutButtons(rollout), bakeButton(state.cluster)),
        facts([["Started", `${since(rollout.started_at_ms)} ago, by ${rollout.by}`], ["Paused by", rollout.pause?.by], ["Rolls back", rollout.rollback ? rollout.cause || "yes" : null]])),
      concerns(), remarks(), warnings.map((text) => h("p", {}, `Note: ${text}`)), timeline(),
      part("order", h("h2", {}, "Nodes, in their order"), rolloutTable(rollout.members)),
      h("p", { class: "dim" }, `Options: ${chosen.map(optionText).join(", ")}`), ended,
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
      concerns(["parked", "no_codec", "converting", "migration", "before_step"]),
    ];
  },

  history() {
    if (!state.history) return [h("p", {}, "Loading ...")];
    const chosen = view().detail;
    const wanted = state.filter.toLowerCase();
    const matches = (one) => (wanted ? `${one.kind} ${one.shown_by} ${one.inputs}`.toLowerCase().includes(wanted) : !one.routine);
    const found = state.history.filter((one) => (chosen ? one.id === chosen : matches(one)));
    const hidesSome = !chosen && !wanted && found.length < state.history.length;
    const why = (id, inputs) => (chosen || inputs.length <= WHY_CHARS_MAX ? inputs : [inputs.slice(0, WHY_CHARS_MAX).replace(/ \S*$/, " "), h("a", { href: `#history/${id}` }, "show all")]);
    const rows = found.slice(0, ROWS_MAX).map((one) => [h("a", { href: `#history/${one.id}` }, moment(one.at_ms)), words(one.kind), one.shown_by, one.before === one.after ? one.after : `${one.before || "-"} to ${one.after}`, why(one.id, one.shown_inputs)]);
    return [
      chosen ? h("p", {}, h("a", { href: "#history" }, "All entries")) : filterField("Find entries"),
      table(["Time", "Change", "By", "Acting version", "Why"], rows),
      hidesSome ? h("p", { class: "dim" }, "Ephemeral nodes that came and went are left out. A search finds them, too.") : null,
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

const timeline = () => (state.timeline ? part("picture", h("h2", {}, "Timeline"),
  h("p", {}, h("img", { class: "timeline", src: `data:image/svg+xml,${encodeURIComponent(state.timeline)}`, alt: "Steps of each node over time" })),
  buttons(h("button", { type: "button", click: () => save("rollout.svg", "image/svg+xml", state.timeline) }, "Save the picture"))) : null);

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
    const headline = shownHeadline();
    byId("name").textContent = state.name;
    document.title = `${headline.state === "urgent" ? "! " : ""}${state.name} - peerupgrade`;
    const shown = h("div", { "data-key": name }, DRAWN[name]());
    patch(byId("main"), h("main", { id: "main", tabindex: -1 }, h("h1", {}, VIEWS[name]), banner(headline), shown));
  });
}

function enter() {
  state.filter = "";
  LOADED[view().name]?.();
  draw();
  byId("main").focus({ preventScroll: true }); // or the menu would scroll out of sight
  scrollTo(0, 0);
}

takeToken();
addEventListener("hashchange", enter);
byId("skip").onclick = (event) => {
  event.preventDefault(); // the address names the view
  byId("main").focus();
};
setInterval(() => {
  if (view().name === "rollout" && state.upgrade?.rollout) loadTimeline();
  draw();
}, DRAW_MS);
LOADED[view().name]?.();
draw();
follow();
