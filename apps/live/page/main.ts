// The live page. This file holds the state, draws it after each action, and makes the requests that
// it calls for.

import { drawCanvas } from "./canvas";
import { bindControls, drawControls } from "./controls";
import { element } from "./dom";
import { dueQuery, Query } from "./model";
import { drawNeighbors } from "./neighbors";
import { Command, execute, look, Search, search, Unreachable } from "./overlay";
import { drawConnection, drawPanel } from "./panel";
import { meets, traceOf } from "./trace";
import { Action, initial, update } from "./update";
import { choicesOf, formatChoices, parseChoices } from "./url";

const pollInterval = 2000; // in ms
const pollIntervalPerNode = 5; // in ms; large overlays cost the daemon more
const stallTimeout = 5000; // in ms; a demo makes a view without asking any node, unlike a daemon
const maxExamples = 10;

let state = initial(parseChoices(location.search));

// The requests in flight.
let runningQuery = new AbortController();
const views = { requested: 0, applied: 0 }; // sequence numbers, to ignore overtaken responses

function dispatch(action: Action) {
  const before = state;
  state = update(before, action, Date.now());
  if (action.type === "type") { // nothing else depends on the text
    drawControls(state);
  } else {
    draw();
  }
  if (dueQuery(state) !== dueQuery(before)) {
    runningQuery.abort();
    runningQuery = new AbortController();
    void runQuery(dueQuery(state), runningQuery.signal);
  }
  if (state.command && state.command !== before.command) {
    void runCommand(state.command);
  }
  if (state.view.stage && state.selected !== before.selected) {
    void refresh();
  }
}

function draw() {
  const query = formatChoices(choicesOf(state));
  if (query !== location.search) {
    history.replaceState(null, "", location.pathname + query);
  }
  drawConnection(state);
  drawControls(state);
  if (!state.requested) {
    drawPanel(state);
    drawNeighbors(state);
    drawCanvas(state, dispatch);
  }
}

const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

// refresh fetches a view. A slow one marks the page as disconnected, but is still awaited.
async function refresh() {
  const sequence = ++views.requested;
  const apply = (action: Action) => {
    if (sequence >= views.applied) {
      views.applied = sequence;
      dispatch(action);
    }
  };
  const stall = setTimeout(() => state.view.stage && apply({ type: "offline", reason: new Unreachable().message }), stallTimeout);
  const action = await look(state.view.stage ? state.selected : "").then(
    (view): Action => ({ type: "view", view }),
    (error): Action => ({ type: "offline", reason: messageOf(error) }));
  clearTimeout(stall);
  apply(action);
}

// runQuery reports the result of a query. One that is cut off stays due, and runs again later.
async function runQuery(query: Query | undefined, signal: AbortSignal) {
  if (!query) {
    return;
  }
  const action = await (query.example ? findExample : search)(query.from, query.file, signal).then(
    (search): Action => ({ type: "found", search }),
    (error): Action => (error instanceof Unreachable ? { type: "offline", reason: error.message } : { type: "failed", error: messageOf(error) }));
  if (!signal.aborted) {
    dispatch(action);
  }
}

// findExample searches from the node first. If that lookup does not meet the drawn publish path, it
// looks for a node whose lookup does.
async function findExample(first: string, file: string, signal: AbortSignal): Promise<Search> {
  const isExample = (result: Search) => meets(traceOf({ ...state, search: result }));
  const own = await search(first, file, signal);
  const others = state.view.nodes.filter(({ id }) => id !== first && !own.servers.some(({ node }) => node === id));
  // Each search republishes the object to trace that path, so concurrent ones would displace each other.
  for (const { id } of isExample(own) ? [] : others.slice(0, maxExamples)) {
    const result = await search(id, file, signal);
    if (isExample(result)) {
      return result;
    }
  }
  return own;
}

async function runCommand(command: Command) {
  const action = await execute(command).then(
    (paths): Action => ({ type: "executed", paths }),
    (error): Action => ({ type: "failed", error: messageOf(error) }));
  await refresh();
  if (state.command === command) { // otherwise the page has started over
    dispatch(action);
  }
}

async function poll() {
  if (!document.hidden) {
    await refresh();
  }
  setTimeout(poll, Math.max(pollInterval, pollIntervalPerNode * state.members.size));
}

bindControls(() => state, dispatch);
new ResizeObserver(draw).observe(element("stage"));
void poll();
