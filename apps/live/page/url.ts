// The user's choices in the URL, so that a view can be reloaded and shared.

import { Choices, labelOf, State } from "./model";

export function parseChoices(query: string): Choices {
  const values = new URLSearchParams(query);
  const get = (name: string) => values.get(name)?.trim() ?? "";
  return { file: get("file"), from: get("from"), host: get("host"), layout: get("view") === "ring" ? "ring" : "latency" };
}

export function formatChoices({ file, from, host, layout }: Choices): string {
  const values = Object.entries({ file, from, host, view: layout === "ring" ? layout : "" }).filter(([, value]) => value);
  return values.length ? `?${new URLSearchParams(values)}` : "";
}

// choicesOf gives the nodes of a demo by name, because their IDs differ in each run. The names of
// daemons need not be unique.
export function choicesOf(s: State): Choices {
  const nameOf = (id: string) => (s.view.stage ? labelOf(s, id) : id);
  return s.requested ?? {
    file: s.file,
    from: s.view.stage ? nameOf(s.from) : "",
    host: s.selected === s.from ? "" : nameOf(s.selected),
    layout: s.layout,
  };
}
