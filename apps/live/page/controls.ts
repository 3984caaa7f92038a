// The form and the buttons.

import { select } from "d3-selection";
import { element, setText, setValue } from "./dom";
import { copies, isDead, labelOf, Member, servers, State } from "./model";
import { Command } from "./overlay";
import { Action, Dispatch } from "./update";

// A Button is disabled if it has no action. Its label and its action come from the same function of
// the state, so they cannot disagree.
interface Button {
  label: string;
  action?: Action;
}

// typed returns the name in the form or, if that is empty, the current file.
const typed = (s: State) => s.draft.trim() || s.file;

function searchFrom(s: State, from: string): Action | undefined {
  const file = typed(s);
  return file && !s.requested ? { type: "search", from, file } : undefined;
}

function command(s: State, kind: Command["kind"], node: string, object = s.file): Action | undefined {
  const possible = s.view.stage && !s.offline && !s.command && !isDead(s, node);
  return possible ? { type: "command", command: { kind, node, object } } : undefined;
}

// nextStep is the main button. It is one element for all steps, so that it keeps the keyboard focus.
function nextStep(s: State): Button {
  const victim = (servers(s).find(({ node }) => node !== s.from) ?? servers(s)[0])?.node;
  if (s.error) {
    return { label: "Search again", action: { type: "search", from: s.from, file: s.file } };
  } else if (!s.search || s.query) {
    return { label: "Searching…" };
  }
  return victim ? { label: `Kill ${labelOf(s, victim)}`, action: command(s, "kill", victim) } : { label: "Publish it", action: command(s, "publish", "") };
}

const buttons: Record<string, (s: State) => Button> = {
  "next": nextStep,
  "search": (s) => ({ label: "Search", action: s.offline ? undefined : searchFrom(s, s.from) }),
  "search-here": (s) => ({ label: "Search from here", action: s.offline || isDead(s, s.selected) || s.selected === s.from ? undefined : searchFrom(s, s.selected) }),
  "copy": (s) => copies({ ...s, file: typed(s) }).includes(s.selected) ?
    { label: "Withdraw copy", action: command(s, "unpublish", s.selected, typed(s)) } :
    { label: "Add a copy", action: command(s, "publish", s.selected, typed(s)) },
  "kill": (s) => ({ label: "Kill", action: command(s, "kill", s.selected) }),
  "latency": (s) => ({ label: s.view.stage ? "Map" : "Latency", action: { type: "layout", layout: "latency" } }),
  "ring": () => ({ label: "Ring", action: { type: "layout", layout: "ring" } }),
};

export function bindControls(current: () => State, dispatch: Dispatch) {
  const on = (id: string, type: string, actionOf: (s: State) => Action | undefined) =>
    element(id).addEventListener(type, (event) => {
      event.preventDefault();
      const action = actionOf(current());
      if (action) {
        dispatch(action);
      }
    });
  for (const [id, button] of Object.entries(buttons)) {
    on(id, "click", (s) => button(s).action); // Enter in the form clicks its button
  }
  on("name", "input", () => ({ type: "type", text: element<HTMLInputElement>("name").value }));
  on("from", "change", (s) => searchFrom(s, element<HTMLSelectElement>("from").value));
}

export function drawControls(s: State) {
  for (const [id, button] of Object.entries(buttons)) {
    const { label, action } = button(s);
    setText(id, label);
    // A button that is really disabled would lose the keyboard focus.
    element(id).setAttribute("aria-disabled", String(!action));
  }
  element("next").classList.toggle("danger", !s.query && servers(s).length > 0);
  ["latency", "ring"].forEach((id) => element(id).setAttribute("aria-pressed", String(id === s.layout)));
  select("#names").selectAll("option").data(s.view.objects).join("option").attr("value", (o) => o.name);
  const origins = s.view.stage ? [...s.members.values()].filter((m) => m.state !== "dead").sort((a, b) => a.label.localeCompare(b.label)) : [];
  select("#from").selectAll<HTMLOptionElement, Member>("option").data(origins, (m) => m.id)
    .join((enter) => enter.append("option").attr("value", (m) => m.id).text((m) => m.label));
  setValue("name", s.draft);
  setValue("from", s.from);
}
