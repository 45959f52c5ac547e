// The buttons and dialogs by which the live page changes the cluster.

const PREVIEW_MS = 60_000; // a preview may read backlogs and records
const TOLD_MS = 15_000;

const REASON = { name: "reason", label: "Reason, for the history", required: true };
const BUDGET = { name: "strategy.budget", label: "Nodes that may be down at the same time", value: STRATEGY.budget, type: "number", min: 1 };

// `done` words the result from the node's answer, the request, and the title of the rollout. An
// action `ofRollout` names the rollout that its dialog shows, and the node refuses it for another.
// An action with a title `forSeveral` is sent once for each of its nodes.
const ACTIONS = {
  hold: {
    title: "Hold the acting version", path: "v1/hold",
    effect: "No node switches to a newer version until an operator releases the hold.",
    done: ({ acting, holds }) => `The acting version is held at ${acting} by ${listed(ownersOf(holds))}.`,
  },
  release: {
    title: "Release the hold", path: "v1/release",
    effect: "Other operators keep their holds. Without any hold, the acting version may rise again.",
    done: ({ shown_text: text = "the node has accepted the command", released = [], holds }) => [
      `${text}.`,
      ...released.map((one) => `This has ended the hold of ${one.by} (${one.reason}).`),
      ...holds.map((one) => `The version is still held by ${one.by} (${one.reason}).`),
    ].join(" "),
  },
  endBake: {
    title: "End the bake time", path: "v1/bake/end", ofRollout: true,
    effect: "The acting version rises to the newest one that all nodes have, without waiting any longer. From then on, the previous release is refused.",
    done: () => "The bake time is over.",
  },
  start: {
    title: "Start a rollout", path: "v1/upgrade/start",
    effect: "Every node is taken down, upgraded and brought back, in the order of the plan.",
    fields: [
      { name: "version", label: "Version to install", required: true }, BUDGET,
      { name: "strategy.soak_s", label: "Seconds that an upgraded node must run before the next one is taken down", value: STRATEGY.soak_s, type: "number", min: 0 },
      { name: "strategy.bake_s", label: "Seconds that all nodes must run it before the acting version rises, unless their setting bake_s is longer. If this is empty, a migration waits for one minute", type: "number", min: 0 },
      { name: "strategy.on_unhealthy", label: "Only pause if the release fails, instead of rolling back", type: "checkbox", choice: "pause" },
    ],
    done: ({ accepted }, { version }) => `The ${accepted?.rollback ? "rollback" : "rollout"} to ${version} has started.`,
  },
  restart: {
    title: "Restart all nodes", path: "v1/task/start", fields: [BUDGET],
    effect: "Every node is taken down, restarted and brought back, one after the other. Nothing is installed.",
    done: () => "The restart of all nodes has started.",
  },
  pause: {
    title: "Pause the rollout", path: "v1/upgrade/pause", ofRollout: true,
    effect: "No further node is taken down. Nodes that are down finish their upgrade.",
    done: (_answer, _body, rollout) => `${rollout} is paused.`,
  },
  resume: {
    title: "Resume the rollout", path: "v1/upgrade/resume", ofRollout: true,
    effect: "The next nodes are taken down.",
    done: (_answer, _body, rollout) => `${rollout} is resumed.`,
  },
  abort: {
    title: "Abort the rollout", path: "v1/upgrade/abort", ofRollout: true,
    effect: "It ends once the nodes that are down are back. Every node keeps the release that it has.",
    done: (_answer, _body, rollout) => `${rollout} is aborted.`,
  },
  retry: {
    title: "Retry the failed step", forSeveral: "Retry the failed step on", path: "v1/upgrade/retry", ofRollout: true,
    effect: "The node runs the step again.",
    done: (_answer, { name }) => `The failed step runs again on ${name}.`,
  },
  skip: {
    title: "Skip the node", forSeveral: "Skip", path: "v1/upgrade/skip", ofRollout: true,
    effect: "The rollout goes on without it. It holds back the acting version until it is upgraded.",
    done: (_answer, { name }, rollout) => `${rollout} goes on without ${name}.`,
  },
  rollback: {
    title: "Roll back all nodes", path: "v1/rollback", ofRollout: true, preview: rollbackPreview,
    // A token with the scope `operate` may only take back the upgrade that is running.
    isAllowed: () => state.scope === "admin" || isUpgrading(state.upgrade.rollout),
    effect: "Nothing changes until you confirm this preview.",
    fields: [{ name: "version", label: "Version to return to", required: true }],
    done: ({ installs, is_repeated: isRepeated }, { version }) => (isRepeated ? `Nothing was changed, because the rollback to ${version} was ordered already.`
      : installs ? `The rollback to ${version} has started.` : `The acting version is being lowered. Deploy ${version} once the cluster acts at it, and then release the hold.`),
  },
  exclude: {
    title: "Exclude the member", forSeveral: "Exclude", path: "v1/exclude",
    effect: "The cluster no longer waits for it. It returns only as a new member. This neither stops nor drains its program, which may still be serving after its agent has stopped.",
    fields: [{ name: "confirm_stopped", label: "I have checked that its node and its program have stopped", type: "checkbox" }],
    done: (_answer, { name }) => `The cluster has excluded ${name}.`,
  },
  pauseData: {
    title: "Pause the conversion", path: "v1/data/pause",
    effect: "Records are left in their present format for now.",
    done: () => "The conversion is paused.",
  },
  resumeData: {
    title: "Resume the conversion", path: "v1/data/resume",
    effect: "The remaining records are converted.",
    done: () => "The conversion is resumed.",
  },
};

const listed = (names) => (names.length > 3 ? nodes(names.length) : new Intl.ListFormat("en-GB").format(names));
const isUpgrading = (rollout) => Boolean(rollout) && !(rollout.task || rollout.downgrade || rollout.rollback);
const ownersOf = (holds) => [...new Set(holds.map((one) => one.by))];

/**
 * A button for an action; null if this viewer may not use it.
 *
 * `subjects` are the nodes that it concerns, and `about` describes anything else that it does.
 * `values` fill in its form. Those without a field are sent as they are.
 */
function actionButton(name, { subjects = [], values = {}, title, about } = {}) {
  const action = ACTIONS[name];
  if (!may(action.path) || action.isAllowed?.() === false) return null;
  const names = action.forSeveral ? subjects : [];
  title ??= names.length > 1 ? `${action.forSeveral} ${listed(names)}` : [action.title, ...names].join(": ");
  // With its key, a button that has the focus never turns into another action.
  return h("button", { type: "button", "data-key": title, click: () => open(action, { title, about, names, values }) }, title);
}

function field({ name, label, type = "text", required = false, value, min, choice }) {
  const input = h("input", { name, type, required, value, min, "data-choice": choice, autocomplete: "off" });
  return type === "checkbox" ? h("label", { class: "check" }, input, label) : h("label", {}, label, input);
}

function valuesOf(form) {
  const body = {};
  for (const input of form.querySelectorAll("input")) {
    const text = input.value.trim();
    const { choice } = input.dataset; // what a checkbox stands for, if that is not simply "yes"
    if (choice ? !input.checked : text === "" && !input.required) continue; // the node then uses its default
    const value = input.type === "checkbox" ? choice ?? input.checked : input.type === "number" ? Number(text) : text;
    const [outer, inner] = input.name.split(".");
    body[outer] = inner ? { ...body[outer], [inner]: value } : value;
  }
  return body;
}

/** The rollout that the page shows now, as a request names it. */
function namedRollout() {
  const { rollout, last_rollout: last } = state.upgrade;
  return rollout ? { id: rollout.id, state: rollout.rollback && !rollout.aborted ? "rolling_back" : "running" } : { id: last?.id ?? "", state: "ended" };
}

function open(action, { title, about, names, values }) {
  const rollout = action.ofRollout ? state.upgrade.rollout : null;
  const fixed = { ...values, rollout: action.ofRollout ? namedRollout() : undefined };
  const by = { name: "by", label: "Your name", required: true, value: localStorage.getItem("by") || "" };
  const [error, preview] = [h("p", { class: "error", role: "alert" }), h("div", { class: "preview", "aria-live": "polite" })];
  const confirm = h("button", { class: "main" }, action.title);
  const form = h("form", { method: "dialog" },
    h("h2", { id: "dialog-title" }, title),
    rollout && h("p", { class: "subject" }, h("strong", {}, rolloutTitle(rollout)), `, started by ${rollout.by} at ${moment(rollout.started_at_ms)}`),
    about && h("p", { class: "subject" }, about),
    h("p", {}, action.effect),
    [by, ...action.fields ?? [], REASON].map((one) => field({ ...one, value: values[one.name] ?? one.value })),
    preview, error, buttons(confirm, h("button", { type: "button", click: () => byId("dialog").close() }, "Cancel")));
  const done = []; // the nodes that a repetition after a failure must leave alone
  const worded = (answer, body) => action.done(answer, body, rollout && `The ${lowerFirst(rolloutTitle(rollout))}`);

  async function carryOut(body) {
    if (!names.length) return worded(await call(action.path, body), body);
    for (const name of names.slice(done.length)) {
      await call(action.path, { ...body, name });
      done.push(name);
    }
    return worded(null, { ...body, name: listed(names) });
  }

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const body = { ...fixed, ...valuesOf(form) };
    localStorage.setItem("by", body.by);
    confirm.disabled = true;
    error.replaceChildren();
    try {
      tell(await carryOut(body));
      if (isShown(form)) byId("dialog").close();
    } catch (problem) {
      // A request that the node has not refused may still be waiting in its queue.
      const doubt = problem.status ? "" : ". The command may still take effect, so look at the history before you repeat it.";
      const text = `${done.length ? `${worded(null, { ...body, name: listed(done) })} For ${names[done.length]}, it failed: ` : ""}${problem.message}${doubt}`;
      if (!isShown(form)) tell(`${title} has failed: ${text}`, { failed: true });
      else if (problem.status === 401) askForToken(problem.error, () => { show(form); form.requestSubmit(); });
      else error.replaceChildren(text);
    } finally {
      confirm.disabled = false;
    }
  });
  tell("");
  show(form);
  if (action.preview) keepPreviewed(action, form.elements.version, preview, confirm);
}

/** Show the preview for the version in a field, and allow the action only after a good one. */
function keepPreviewed(action, input, preview, confirm) {
  let latest = 0, typing;
  async function update() {
    const own = latest, version = input.value.trim();
    const { ok, content } = await action.preview(version).catch((problem) => ({
      content: [h("p", { class: "error" }, problem.message), buttons(h("button", { type: "button", click: () => outdate(0) }, "Try again"))],
    }));
    if (own !== latest) return;
    preview.replaceChildren(h("div", {}, content));
    confirm.disabled = !ok;
  }
  function outdate(waitMs) {
    latest += 1;
    confirm.disabled = true;
    clearTimeout(typing);
    const hasVersion = input.value.trim() !== "";
    preview.replaceChildren(h("p", { class: "dim" }, hasVersion ? "Loading the preview ..." : "Name a version to see the preview."));
    if (hasVersion) typing = setTimeout(update, waitMs);
  }
  input.oninput = () => outdate(400);
  outdate(0);
}

/** Ask the node what a rollback would do, or what forbids it. */
async function rollbackPreview(version) {
  const plan = await call("v1/rollback/plan", { version }, PREVIEW_MS);
  const refusal = (text) => ({ ok: false, content: h("p", { class: "error" }, text) });
  if (plan.is_lowered) return refusal(`The rollback to ${plan.version} was ordered already. Deploy it with your platform once the cluster acts at it.`);
  if (plan.ok && !plan.gives_up && state.scope !== "admin") return refusal(`A rollback to ${plan.version} needs a token with the scope admin.`);
  const order = plan.order.length > NODES_MAX ? nodes(plan.order.length) : plan.order.join(", ");
  const steps = [
    plan.gives_up && `The rollout to ${plan.gives_up} is aborted.`,
    plan.lowers && `All nodes behave as ${plan.version}, no longer as ${plan.acting}.`,
    plan.order.length ? `${plan.version} is installed on ${order}${plan.order.length > 1 && plan.order.length <= NODES_MAX ? ", in this order" : ""}.` : null,
    !plan.installs && `You deploy ${plan.version} with the platform that runs the containers. A hold keeps the acting version until you release it.`,
  ];
  const content = [
    plan.ok ? h("ol", {}, steps.filter(Boolean).map((text) => h("li", {}, text))) : h("p", { class: "error" }, `A rollback to ${plan.version} is not possible now.`),
    plan.ok && !plan.gives_up ? h("p", {}, `${plan.records ? `${plan.version} can read all ${number(plan.records)} shared records. ` : ""}Whether ${plan.version} can read what your programs store elsewhere is not checked.`) : null,
    plan.obstacles.map((one) => h("p", {}, `${one.evidence}. What to do: ${one.remedy}`)),
    plan.warnings.map((text) => h("p", {}, h("strong", {}, "Warning: "), text)),
    plan.ok && plan.order.length ? h("p", { class: "dim" }, `If ${plan.version} fails and no node serves, one node may get the newer release back, so pause the rollout before you restore a database.`) : null,
  ];
  return { ok: plan.ok, content };
}

let toldTimer;

/** Show the result of an action at the foot of the page, for a while. */
function tell(text, { failed = false } = {}) {
  Object.assign(byId("done"), { textContent: upperFirst(text), className: failed ? "failed" : "" });
  clearTimeout(toldTimer);
  toldTimer = setTimeout(() => byId("done").replaceChildren(), TOLD_MS);
}

const isShown = (form) => form.isConnected && byId("dialog").open;

function show(content) {
  const dialog = byId("dialog");
  dialog.replaceChildren(content);
  if (!dialog.open) dialog.showModal();
}

/** Ask for the token, perhaps because of a problem, and then go on. */
function askForToken(problem, goOn = () => {}) {
  // Several nodes on one machine have a token each.
  const option = state.members.has(state.answeredBy) ? ` --node ${state.answeredBy}` : "";
  const form = h("form", { method: "dialog", id: "token" }, h("h2", { id: "dialog-title" }, "The node's token"),
    problem && h("p", { class: "error" }, upperFirst(problem)),
    h("p", {}, "On the node's machine, this command prints an address that contains the token:"),
    h("p", {}, h("code", {}, `peerupgrade ui --print${option}`)),
    field({ name: "token", label: "That address, or the token", type: "password", required: true }),
    buttons(h("button", { class: "main" }, "Continue"), h("button", { type: "button", click: () => byId("dialog").close() }, "Cancel")));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const given = form.elements.token.value.trim();
    byId("dialog").close();
    byId("dialog").replaceChildren(); // the field has the token
    useToken(tokenIn(given) ?? given);
    goOn();
  });
  show(form);
}
