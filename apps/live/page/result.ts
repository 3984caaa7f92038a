// The sentences that describe the current search.

import { count, duration, list, ms } from "./format";
import { labelOf, servers, State } from "./model";
import { passes, replyTime, traceOf } from "./trace";

// headline returns the result of the search in one sentence, and the details in others.
export function headline(s: State): [string, string] {
  const [title, details] = s.error ? ["The request failed", s.error] : s.query ? progress(s) : outcome(s);
  const { replaced } = s.cause;
  return [title, replaced ? `${labelOf(s, replaced)} was killed, so ${labelOf(s, s.from)} searches instead. ${details}` : details];
}

function progress(s: State): [string, string] {
  const from = labelOf(s, s.from);
  if (s.cause.killed) {
    return [`${labelOf(s, s.cause.killed)} is dead. ${from} tries again…`, "No node has been told, so they must detect the failure."];
  } else if (s.command) {
    const { kind, node, object } = s.command;
    const where = node ? labelOf(s, node) : "random nodes";
    return [{ kill: `Killing ${where}…`, publish: `Publishing ${object} on ${where}…`, unpublish: `Withdrawing ${object} from ${where}…` }[kind], ""];
  }
  return [`${from} is looking for ${s.file}…`, ""];
}

function outcome(s: State): [string, string] {
  if (!s.search) {
    return [`The overlay as ${labelOf(s, s.from)} sees it`, "Search for a file to see its copies and the route of the lookup."];
  } else if (!servers(s).length) {
    return s.search.answer === "absent" ? [`No node has ${s.file}`, "The object's roots confirm that it is not published."] :
      [`No copy of ${s.file} is reachable`, "Its servers or its roots do not respond."];
  }
  const [{ node, rtt_ms }] = servers(s);
  const { killed } = s.cause;
  const from = labelOf(s, s.search.by);
  const where = labelOf(s, node) + (rtt_ms ? `, ${ms(rtt_ms)} away` : "");
  const title = node === s.search.by ? `${from} has its own copy of ${s.file}` :
    s.view.stage ? `${from} ${killed ? "now " : ""}gets ${s.file} from ${where}` : `The nearest copy of ${s.file} is on ${where}`;
  if (killed && s.search.fetch_ms) {
    return [title, `The failover from ${labelOf(s, killed)} took ${duration(s.search.fetch_ms)}, including the time to detect its failure. ${rivals(s)}`];
  }
  return [title, rivals(s) || gain(s)];
}

// rivals names the copies that are as near as the chosen one, or nearer.
function rivals(s: State): string {
  const [chosen, ...others] = servers(s);
  const near = others.filter((server) => server.nearest).map(({ node, rtt_ms }) => `${labelOf(s, node)} (${ms(rtt_ms)})`);
  if (!near.length) {
    return "";
  }
  const subject = `${list(near)} ${near.length > 1 ? "are" : "is"}`;
  return chosen.nearest ? `${subject} about equally near, so the choice may vary.` :
    `${subject} nearer. A node goes by its own recent measurements, which a busy computer distorts.`;
}

// gain compares the chosen copy with a random one.
function gain(s: State): string {
  const all = servers(s);
  const mean = all.reduce((sum, server) => sum + server.rtt_ms, 0) / all.length;
  if (all.length === 1) {
    return "That is the only copy.";
  }
  return mean > all[0].rtt_ms ? `A random one of these ${all.length} copies would be ${ms(mean)} away on average.` : `There are ${all.length} copies.`;
}

const aPointer = "a pointer (the address of a copy)";

// meeting explains the drawn paths: what a publish or a withdrawal has changed, or else where the
// lookup found its first pointer, and whether the publish path passes there.
export function meeting(s: State): string {
  const { lookup, publish } = traceOf(s);
  const { change, killed } = s.cause;
  const last = lookup.at(-1);
  if (s.query) {
    return "";
  } else if (change) {
    return change.kind === "publish" ? `${labelOf(s, change.node)} published its copy, and left ${aPointer} at each node on its path to the root.` :
      `${labelOf(s, change.node)} withdrew its copy, and removed ${aPointer} from each node on its path to the root.`;
  } else if (!last?.pointers || !servers(s).length) {
    return "";
  }
  const [holder, server] = [labelOf(s, last.node), labelOf(s, servers(s)[0].node)];
  const answer = lookup.length === 1 ? `${holder} held ${aPointer} itself, so the first answer took no hop.` :
    `${holder} held ${aPointer} and answered first, after ${count(lookup.length - 1, "hop")} and ${ms(replyTime(lookup))}.`;
  if (!publish.length || last.node === publish[0].node) {
    return answer;
  }
  if (passes(publish, last.node)) {
    return `${answer} There the lookup met the publish path from ${server}.`;
  }
  // A trace counts a node's pointers, but does not list their servers.
  return killed ? `${answer} It may have pointed only to the dead server.` : `${answer} It is off the drawn publish path: other paths and nearby nodes store pointers too.`;
}
