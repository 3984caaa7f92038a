// The transitions of the state. They are pure: main.ts makes the requests that a state calls for.

import { duration } from "./format";
import { membersAfter } from "./members";
import { Cause, Choices, copies, isDead, labelOf, State } from "./model";
import { Command, Hop, Search, View } from "./overlay";
import { choicesOf } from "./url";

export type Action =
  // from the user
  | { type: "type"; text: string }
  | { type: "search"; from: string; file: string }
  | { type: "select"; node: string }
  | { type: "layout"; layout: State["layout"] }
  | { type: "command"; command: Command }
  // from the server
  | { type: "view"; view: View }
  | { type: "offline"; reason: string }
  | { type: "executed"; paths: Hop[][] | null }
  | { type: "found"; search: Search }
  | { type: "failed"; error: string };

export type Dispatch = (action: Action) => void;

const maxEvents = 50;

export const initial = (requested: Choices): State => ({
  requested, layout: requested.layout, file: requested.file, draft: requested.file, from: "", selected: "", cause: {},
  view: { self: "", nodes: [], links: [], objects: [], missing: 0, stage: false }, members: new Map(), events: [],
});

// update returns the state after an action. now is its time, in ms since 1970.
export function update(s: State, action: Action, now: number): State {
  switch (action.type) {
    case "type":
      return { ...s, draft: action.text };
    case "search":
      return searching({ ...moveTo(s, action.from), file: action.file, draft: action.file }, {});
    case "select":
      return { ...s, selected: action.node };
    case "layout":
      return { ...s, layout: action.layout };
    case "command":
      return { ...searching({ ...s, file: action.command.object }, {}), command: action.command, search: action.command.kind === "kill" ? s.search : undefined };
    case "view":
      return onView(s, action.view, now);
    case "offline":
      return { ...s, offline: action.reason };
    case "executed":
      return onExecuted(s, action.paths);
    case "found":
      return onFound(s, action.search, now);
    case "failed":
      return { ...s, command: undefined, query: undefined, search: undefined, cause: {}, error: action.error };
  }
}

function logged(s: State, now: number, ...texts: string[]): State {
  const first = (s.events[0]?.number ?? 0) + 1;
  const added = texts.map((text, i) => ({ number: first + i, time: now, text })).reverse();
  return { ...s, events: [...added, ...s.events].slice(0, maxEvents) };
}

// searching starts a search for the current file. During a failover, the former result stays visible.
const searching = (s: State, cause: Cause): State =>
  ({ ...s, query: { file: s.file, from: s.from }, cause, search: cause.killed ? s.search : undefined, error: undefined });

// moveTo changes the searching node. The selection, and with it the neighbor map, follows.
const moveTo = (s: State, from: string): State => (from === s.from ? s : { ...s, from, selected: from });

function onView(before: State, view: View, now: number): State {
  if (before.requested) {
    return onFirstView(before, before.requested, view, now);
  }
  if (view.run !== before.view.run) {
    return logged(onView(initial(choicesOf(before)), view, now), now, view.stage ? "The demo was restarted" : "The demo has ended");
  }
  let s: State = { ...before, view, members: membersAfter(before.members, view, now), offline: undefined };
  s = logged(s, now, ...memberChanges(before, s), ...copyChanges(before, s));
  if (!view.stage) {
    s = { ...s, from: view.self, selected: s.members.has(s.selected) ? s.selected : view.self };
  }
  const chosen = s.search?.servers[0]?.node;
  const cause = s.query ? s.cause : {};
  if (view.stage && isDead(s, s.from)) {
    return replaceSearcher(s, now);
  } else if (chosen && isDead(s, chosen) && chosen !== s.cause.killed) {
    return searching(s, { ...cause, killed: chosen });
  } else if (view.stage && copies(s).join() !== copies(before).join()) {
    return searching(s, cause);
  }
  return s;
}

// onFirstView applies the choices of the URL. Without any, a demo shows an example.
function onFirstView(before: State, { file, from, host }: Choices, view: View, now: number): State {
  const members = membersAfter(new Map(), view, now);
  const find = (name: string) => [...members.values()].find((m) => m.id === name || m.name === name)?.id;
  const origin = (view.stage && find(from)) || view.self;
  let s: State = { ...before, requested: undefined, offline: undefined, view, members, from: origin, selected: find(host) ?? origin };
  s = logged(s, now, ...[from, host].filter((name) => name && !find(name)).map((name) => `The URL names an unknown node, ${name}`));
  if (!view.stage) {
    return file ? searching(s, {}) : s;
  }
  const shown = file || view.objects[0].name;
  s = { ...s, file: shown, draft: shown, query: { file: shown, from: origin, example: !file && !from && !host } };
  return isDead(s, origin) ? replaceSearcher(s, now) : s;
}

// replaceSearcher lets another node search, if possible one without a copy.
function replaceSearcher(s: State, now: number): State {
  const from = (s.view.nodes.find(({ id }) => !copies(s).includes(id)) ?? s.view.nodes[0]).id;
  const next = searching({ ...s, from, selected: s.selected === s.from ? from : s.selected }, { replaced: s.from });
  return logged(next, now, `${labelOf(s, from)} searches instead of ${labelOf(s, s.from)}`);
}

function memberChanges(before: State, s: State): string[] {
  return [...s.members.values()].filter((m) => m.state !== before.members.get(m.id)?.state).map((m) => {
    const alive = before.members.has(m.id) ? "responds again" : "joined";
    return `${m.label} ${{ alive, unresponsive: "is unresponsive", dead: s.view.stage ? "was killed" : "is gone" }[m.state]}`;
  });
}

function copyChanges(before: State, s: State): string[] {
  const former = new Map(before.view.objects.map((o) => [o.name, o.servers]));
  return s.view.objects.flatMap(({ name, servers = [] }) => {
    const had = former.get(name) ?? [];
    return [
      ...servers.filter((id) => !had.includes(id)).map((id) => `${labelOf(s, id)} published ${name}`),
      ...had.filter((id) => !servers.includes(id)).map((id) => `${labelOf(s, id)} withdrew ${name}`),
    ];
  });
}

function onExecuted(s: State, paths: Hop[][] | null): State {
  const { kind, node, object } = s.command!;
  const change = kind !== "kill" && node && object === s.file ? { kind, node, paths: paths ?? [] } : undefined;
  return { ...s, command: undefined, cause: { ...s.cause, change } };
}

function onFound(before: State, search: Search, now: number): State {
  let s: State = { ...before, query: undefined, search };
  if (before.query?.example) {
    s = { ...s, from: search.by, selected: s.selected === s.from ? search.by : s.selected };
  }
  if (s.view.stage && !s.view.objects.some((o) => o.name === s.file)) { // it may have been given by ID
    const file = s.view.objects.find((o) => o.guid === search.guid)?.name ?? s.file;
    s = { ...s, file, draft: s.draft.trim() === s.file ? file : s.draft };
  }
  return s.cause.killed && search.fetch_ms ? logged(s, now, `Failover to ${labelOf(s, search.servers[0].node)} in ${duration(search.fetch_ms)}`) : s;
}
