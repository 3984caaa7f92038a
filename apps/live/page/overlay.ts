// The server's response types; see live.go.

export interface Node {
  id: string;
  attributes: Record<string, string> | null;
  name?: string;
  place_ms?: number[];
  location?: { lat: number; lon: number };
}

export interface Link {
  to: string;
  rtt_ms: number;
  suspect: boolean;
  level: number;
  primary: boolean;
}

export interface Named {
  guid: string;
  name: string;
}

export interface View {
  self: string;
  nodes: Node[];
  links: Link[];
  objects: Named[];
  missing: number;
  stage: boolean;
  dead?: Node[];
  services?: Service[];
  mirror?: Mirror;
  conditions?: Condition[];
}

export interface Condition {
  severity: "warning" | "error" | "critical";
  text: string;
  fix: string;
  since: string;
}

export interface Service {
  name: string;
  replicas: number;
  zone: string;
  rtt_ms: number;
  error?: string;
}

export interface Mirror {
  served_bytes: number;
  origin_bytes: number;
  peer_bytes: number;
  saved: number;
}

export interface Hop {
  node: string;
  rule: string;
  pointers: number;
  rtt_ms: number;
  held_ms: number;
}

export interface Search {
  guid: string;
  answer: "found" | "absent" | "unknown";
  by: string;
  paths: Hop[][];
  publish_paths?: Hop[][];
  servers: { node: string; rtt_ms: number }[];
  roots: { key: string; node: string }[];
  fetch_ms?: number;
}

async function request<T>(path: string, options?: RequestInit): Promise<T> {
  const answer = await fetch(path, options);
  const text = await answer.text();
  if (!answer.ok) {
    let why = text;
    try {
      why = JSON.parse(text).error ?? text;
    } catch {
      // the body is a plain-text error, not JSON
    }
    throw new Error(why);
  }
  return JSON.parse(text);
}

const query = (values: Record<string, string>) => new URLSearchParams(values).toString();

export const look = (at: string) => request<View>(`view?${query({ at })}`);
export const search = (at: string, object: string) => request<Search>(`search?${query({ at, object })}`);

const send = (path: string, what: string) =>
  request<unknown>(path, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(what) });
export const publish = (name: string) => send("publish", name);
export const kill = (node: string) => send("kill", node);
