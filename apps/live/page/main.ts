// The live page: polls the overlay, and handles the user's actions.

import { drawCanvas } from "./canvas";
import { duration } from "./format";
import { labelOf, Member, servers, State, update } from "./model";
import { drawNeighbors } from "./neighbors";
import { kill, look, publish, Search, search } from "./overlay";
import { drawPanel, element, log, setText, victim } from "./panel";
import { meets, traceOf } from "./trace";

const pollInterval = 2000; // in ms
const pollIntervalPerNode = 5; // in ms; large overlays cost the daemon more
const maxOpeningSearches = 10;

const name = element<HTMLInputElement>("name");
const members = new Map<string, Member>();
let state: State; // undefined until the first view has arrived
let origin = ""; // the node that searches; in a demo, the user can choose it
let latestView = 0; // sequence numbers, to ignore responses that have been overtaken
let latestSearch = 0;

function draw() {
  if (!members.has(state.selected)) {
    state.selected = state.view.self;
  }
  drawPanel(state);
  drawNeighbors(state);
  drawCanvas(state, (id) => {
    state.selected = id;
    draw();
    refreshSelected().catch(() => {}); // the next poll tries again, and reports errors
  });
}

// refreshSelected fetches the neighbor map of the selected node. Only a demo has those of other nodes.
async function refreshSelected() {
  if (!state?.view.stage || state.selected === state.view.self) {
    return;
  }
  const view = await look(state.selected);
  if (view.self === state.selected) {
    state.selectedView = view;
    drawNeighbors(state);
  }
}

async function refresh() {
  const sequence = ++latestView;
  const view = await look(origin);
  if (sequence !== latestView) {
    return;
  }
  if (!view.nodes.some((n) => n.id === view.self)) { // a client is not in the list of members
    view.nodes.push({ id: view.self, attributes: null });
  }
  update(members, view, log);
  state ??= { view, members, layout: "latency", selected: view.self, object: "", searching: false };
  state.view = view;
  origin = view.stage ? view.self : "";
  draw();
}

// find searches for an object. It first runs prepare, whose errors it displays like its own.
async function find(object: string, prepare?: () => Promise<unknown>, killed?: string, run = search) {
  const sequence = ++latestSearch;
  Object.assign(state, { search: killed ? state.search : undefined, object, killed, searching: true, error: undefined });
  name.value = object;
  draw();
  let result: Partial<State>;
  try {
    if (prepare) {
      await prepare();
      await refresh();
    }
    result = { search: await run(origin, object) };
  } catch (error) {
    result = { search: undefined, error: error instanceof Error ? error.message : String(error) };
  }
  if (sequence === latestSearch) {
    Object.assign(state, result, { searching: false });
    if (killed && state.search?.fetch_ms) {
      log(`Failover to ${labelOf(state, state.search.servers[0].node)} in ${duration(state.search.fetch_ms)}`);
    }
    draw();
  }
}

const killAndRepeat = (id: string) => find(state.object, () => kill(id), id === servers(state)[0]?.node && id !== origin ? id : undefined);

const searchFrom = (id: string) => find(state.object, async () => (origin = id));

// on handles an event of a control, unless the control is disabled.
function on(id: string, type: string, handle: () => unknown) {
  element(id).addEventListener(type, (event) => {
    event.preventDefault();
    if (state && element(id).getAttribute("aria-disabled") !== "true") {
      handle();
    }
  });
}

on("find", "submit", () => name.value.trim() && find(name.value.trim()));
on("from", "change", () => searchFrom((origin = element<HTMLSelectElement>("from").value)));
on("search-here", "click", () => searchFrom(state.selected));
on("kill-nearest", "click", () => killAndRepeat(victim(state)!));
on("kill", "click", () => killAndRepeat(state.selected));
on("publish", "click", () => find(state.object, () => publish(state.object)));
for (const layout of ["latency", "ring"] as const) {
  on(layout, "click", () => {
    state.layout = layout;
    draw();
  });
}
new ResizeObserver(() => state && draw()).observe(element("stage"));

// openingSearch searches from the node first. If that lookup does not meet the drawn publish path,
// it tries other nodes, and makes one whose lookup does the origin.
async function openingSearch(first: string, object: string) {
  const sequence = latestSearch;
  const isExample = (result: Search) => meets(traceOf({ ...state, search: result }));
  const own = await search(first, object);
  if (isExample(own)) {
    return own;
  }
  const others = state.view.nodes.filter(({ id }) => id !== first && !own.servers.some(({ node }) => node === id));
  // Each search republishes the object to trace that path, so concurrent ones would displace each other.
  for (const { id } of others.slice(0, maxOpeningSearches)) {
    const result = await search(id, object);
    if (sequence !== latestSearch) { // the user has started another search
      break;
    }
    if (isExample(result)) {
      origin = state.selected = id;
      await refresh();
      return result;
    }
  }
  return own;
}

// searchIfNeeded starts the demo's first search, and repeats a search whose server has died.
function searchIfNeeded() {
  const nearest = state.search?.servers[0]?.node ?? "";
  if (state.view.stage && !state.object) {
    void find(state.view.objects[0].name, undefined, undefined, openingSearch);
  } else if (!state.searching && members.get(nearest)?.state === "dead" && nearest !== state.killed) {
    void find(state.object, undefined, nearest);
  }
}

async function poll() {
  try {
    if (!document.hidden) {
      await refresh();
      searchIfNeeded();
      await refreshSelected();
    }
  } catch (error) {
    setText("summary", error instanceof TypeError ? "The server of this page does not respond" : String(error));
  }
  setTimeout(poll, Math.max(pollInterval, pollIntervalPerNode * members.size));
}
void poll();
