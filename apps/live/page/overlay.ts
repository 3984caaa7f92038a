// The requests to the server, and its response types; see live.go.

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
  servers?: string[];
}

export interface View {
  self: string;
  nodes: Node[];
  links: Link[];
  objects: Named[];
  missing: number;
  stage: boolean;
  run?: string;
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
  servers: { node: string; rtt_ms: number; nearest?: boolean }[];
  roots: { key: string; node: string }[];
  fetch_ms?: number;
}

// A Command changes a demo. A publish without a node picks some at random.
export interface Command {
  kind: "publish" | "unpublish" | "kill";
  node: string;
  object: string;
}

// Unreachable is the error of a request that got no response.
export class Unreachable extends Error {
  constructor() {
    super("the server of this page does not respond");
  }
}

const requestTimeout = 20_000; // in ms; longer than the server's own

async function request<T>(path: string, options: RequestInit = {}): Promise<T> {
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(), requestTimeout);
  options.signal?.addEventListener("abort", () => controller.abort());
  const [ok, text] = await fetch(path, { ...options, signal: controller.signal }).then(async (r) => [r.ok, await r.text()] as const).catch(() => {
    throw new Unreachable();
  }).finally(() => clearTimeout(timer));
  if (!ok) {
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
export const search = (at: string, object: string, signal: AbortSignal) => request<Search>(`search?${query({ at, object })}`, { signal });

// execute returns the publish paths of the copy that a command has added or withdrawn.
export const execute = ({ kind, node, object }: Command) =>
  request<Hop[][] | null>(kind, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify({ node, object }) });
