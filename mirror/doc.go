// Package mirror is a peer-to-peer cache for container images, models and other files. One mirror
// runs on each machine. It serves a client from its own cache, else from the nearest peer that has
// the content, else from the origin:
//
//	m, err := mirror.New(mirror.Config{Node: node, Host: host, Folder: "/var/cache/mirror"})
//	http.ListenAndServe("127.0.0.1:5050", m)
//
// It serves the pull API of the OCI distribution specification, with the registry's name in the
// query (?ns=, as containerd sends it) or in the first element of the path. Clients of the Hugging
// Face Hub find it at /hf. GET /sha256/HEX?from=URL serves any other file whose SHA-256 is known,
// and /https/HOST/PATH or /http/HOST/PATH any URL of the servers in Config.Origins.
//
// The mirror follows three rules, which docs/guides/images.md explains:
//
//   - A pull that works without the mirror works with it.
//   - Only the origin grants access, and credentials go only to it.
//   - What was pulled once works while the origin is down.
//
// The fronts in internal/registry, internal/hub and internal/files translate requests for
// internal/gate, which makes all access decisions. It talks to origins through internal/origin, and
// records their decisions in internal/responses and internal/provenance. internal/cache stores
// blobs and exchanges them with peers, using package transfer.
package mirror
