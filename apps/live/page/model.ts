// The state of the page, and what follows from it. Only update.ts makes new states.

import { short } from "./format";
import { Command, Hop, Node, Search, View } from "./overlay";

// A Member is a node that the page shows, which may have died.
export interface Member extends Node {
  label: string;
  zone: string;
  state: "alive" | "unresponsive" | "dead";
  rtt?: number; // from the node whose view this is, in ms
  missingSince?: number;
}

// Choices are the part of the state that the URL holds. Nodes are given by name or ID.
export interface Choices {
  file: string;
  from: string;
  host: string;
  layout: "latency" | "ring";
}

// A Query is a search that has no result yet.
export interface Query {
  file: string;
  from: string;
  example?: boolean; // another node may search, if its lookup shows the design better
}

// A Cause tells why the current search was made, if the user has not asked for it.
export interface Cause {
  killed?: string; // the chosen server, which has died
  replaced?: string; // the searching node, which has died
  change?: { kind: "publish" | "unpublish"; node: string; paths: Hop[][] }; // of one node's copy
}

export interface LogEntry {
  number: number;
  time: number;
  text: string;
}

// State is everything that the page draws. Nodes are given by ID.
export interface State {
  readonly requested?: Choices; // until the first view has arrived
  readonly offline?: string; // why the view is out of date
  readonly view: View; // in a demo, that of the selected node
  readonly members: ReadonlyMap<string, Member>;
  readonly events: readonly LogEntry[]; // the latest first

  readonly layout: Choices["layout"];
  readonly selected: string;
  readonly from: string; // the searching node
  readonly file: string; // the object of the current search
  readonly draft: string; // the text in the form

  readonly command?: Command; // in progress; the query waits for it
  readonly query?: Query;
  readonly cause: Cause;
  readonly search?: Search;
  readonly error?: string;
}

export const labelOf = (s: State, id: string) => s.members.get(id)?.label ?? short(id);

export const isDead = (s: State, id: string) => s.members.get(id)?.state === "dead";

// servers returns the servers of the current search, except those that have died since.
export const servers = (s: State) => s.search?.servers.filter(({ node }) => !isDead(s, node)) ?? [];

// copies returns the live nodes that have the current file. A demo knows them without a search.
export const copies = (s: State): string[] => !s.view.stage ? servers(s).map(({ node }) => node) :
  s.view.objects.find((o) => o.name === s.file)?.servers?.filter((id) => !isDead(s, id)) ?? [];

// dueQuery returns the query that should be running.
export const dueQuery = (s: State) => (s.offline || s.command ? undefined : s.query);
