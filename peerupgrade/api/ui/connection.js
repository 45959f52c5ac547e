// The live page's connection to its node: the token, single requests, and the stream of changes.
//
// A frozen node or a stalled tunnel closes no connection, and a browser would wait for ever. So
// everything here has a time limit, and silence counts as a failure.

const RETRY_MS = 2000;
const ANSWER_MS = 10_000; // as on the command line
const SILENCE_MS = KEEP_ALIVE_MS + 5000; // one keep-alive is missing by then
const PARTS = ["name", "cluster", "upgrade", "why", "headline", "concerns", "warnings", "excluded", "slots"];

// --- the token ------------------------------------------------------------------------------------

/** Return the token in an address from `peerupgrade ui`; null if the text has none. */
const tokenIn = (text) => new URLSearchParams(text.split("#")[1]).get("token");

/** Keep a token for this tab, and connect with it, because the node says what it allows. */
function useToken(token) {
  sessionStorage.setItem("token", token);
  tell("");
  follow({ hasNewToken: true });
}

function headers() {
  const token = sessionStorage.getItem("token");
  // A header takes bytes, and the node compares them with its token in UTF-8.
  return token ? { Authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}` } : {};
}

const may = (path) => !state.lost && Boolean(ALLOWED[state.scope]?.includes(path));

// --- requests -------------------------------------------------------------------------------------

/** A time limit for `fetch`, which starts over with each call of `renew`. */
function timeLimit(limitMs) {
  const controller = new AbortController();
  let timer;
  const limit = {
    signal: controller.signal,
    renew() {
      clearTimeout(timer);
      timer = setTimeout(() => controller.abort(), limitMs);
    },
    end() {
      clearTimeout(timer);
      controller.abort();
    },
    explain: (problem) => (controller.signal.aborted ? new Error(`the node has not answered for ${span(limitMs / 1000)}`) : problem),
  };
  limit.renew();
  return limit;
}

/** Send a request, and return the response if it is no error. Errors of the node have a `status`. */
async function send(path, body, { signal }) {
  const options = body ? { method: "POST", body: JSON.stringify(body) } : {};
  const sent = { "Content-Type": "application/json", ...headers() };
  const response = await fetch(path, { ...options, signal, headers: sent }).catch(() => {
    throw new Error("the node cannot be reached"); // browsers tell a script no more than that
  });
  if (response.ok && !hasType(response, "html")) return response;
  if (hasType(response, "json")) {
    const { error, hint } = await response.json();
    throw Object.assign(new Error([error, hint].filter(Boolean).join(": ")), { status: response.status, error });
  }
  const problem = `a proxy answered with status ${response.status}`;
  if (response.status !== 401) throw new Error(problem);
  sessionStorage.removeItem("token"); // it has replaced the password of the proxy
  throw new Error(`${problem}: its login uses the header Authorization, so let it send the node's token; in nginx: proxy_set_header Authorization "Bearer TOKEN"`);
}

const hasType = (response, type) => response.headers.get("Content-Type")?.includes(type);

/** Return the node's answer to a request: JSON as an object, and a picture as text. */
async function call(path, body, limitMs = ANSWER_MS) {
  const limit = timeLimit(limitMs);
  try {
    const response = await send(path, body, limit);
    return await (hasType(response, "json") ? response.json() : response.text());
  } catch (problem) {
    throw limit.explain(problem);
  } finally {
    limit.end();
  }
}

// --- the stream -----------------------------------------------------------------------------------

let following = null; // the time limit of the present stream

/** Follow the cluster, in place of any earlier stream, and connect again whenever that fails. */
async function follow({ hasNewToken = false } = {}) {
  following?.end();
  const limit = (following = timeLimit(SILENCE_MS));
  try {
    const response = await send("v1/board", null, limit);
    // A node with 0.6.0 does not say what the token allows, but it still refuses the rest.
    state.scope = response.headers.get("Peerupgrade-Scope") ?? "admin";
    if (hasNewToken && state.scope === "read") tell("This token allows no changes. It is only for reading, or not one of this node.", { failed: true });
    let isFirst = true;
    for await (const board of messages(response, limit)) {
      receive(board, isFirst);
      isFirst = false;
    }
    throw new Error("the node has closed the connection");
  } catch (problem) {
    if (limit !== following) return;
    const needsToken = [401, 403].includes(problem.status);
    state.lost = needsToken ? "The node needs a token" : `No connection: ${limit.explain(problem).message}`;
    draw();
    if (needsToken) {
      state.scope = null;
      askForToken(problem.error);
    } else {
      setTimeout(() => limit === following && follow(), RETRY_MS);
    }
  } finally {
    limit.end();
  }
}

async function* messages(response, limit) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    if (done) return;
    limit.renew();
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) if (line.startsWith("data: ")) yield JSON.parse(line.slice(6));
  }
}

/** Take in a message. The first one of a stream has everything, and the others what has changed. */
function receive(board, isFirst) {
  const revision = state.cluster?.revision;
  for (const part of PARTS) if (board[part]) state[part] = board[part];
  state.urgent = new Set(state.concerns.filter((one) => one.urgent).flatMap((one) => one.subjects));
  if (isFirst) state.members.clear();
  const known = state.members.size;
  for (const member of board.members) state.members.set(member.name, member);
  if (isFirst || state.members.size !== known || board.gone.length) state.names = null;
  for (const name of board.gone) state.members.delete(name);
  Object.assign(state, { lost: "", note: board.note, isLive: board.live, answeredBy: board.answered_by });
  Object.assign(state, { asOfMs: board.as_of_ms, heardMs: board.now_ms, skewMs: board.now_ms - Date.now() });
  if (isFirst || revision !== state.cluster?.revision) load();
  draw();
}

// --- what the stream lacks ------------------------------------------------------------------------

const loading = new Map(); // for each view that is loading, whether it must load once more

/** Load what the present view needs beside the stream, and try again until that succeeds. */
async function load() {
  const { name } = view();
  if (!LOADED[name]) return;
  const isLoading = loading.has(name);
  loading.set(name, true);
  if (isLoading) return;
  while (loading.get(name) && view().name === name && !state.lost) {
    loading.set(name, false);
    state.loadProblems[name] = await LOADED[name]().then(() => "", (problem) => problem.message);
    draw();
    if (state.loadProblems[name]) {
      loading.set(name, true);
      await new Promise((resume) => setTimeout(resume, RETRY_MS));
    }
  }
  loading.delete(name);
}
