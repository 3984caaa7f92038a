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
//
// # Special cases
//
//   - The daemon sets Config.Private if it requires a secret, an allow file, a certificate or a
//     swarm key, but not with --secret-optional.
//   - The credentials are reread for each request, and certificates once a minute. The daemon also
//     trusts a registry's *.crt files in the certs.d directories of containerd, Podman and Docker,
//     but does not use the client certificates there.
//   - A file needs disk space for two copies, because the client writes one too. Free space is
//     measured only on Linux, Windows, macOS and FreeBSD.
//   - The cache deletes its copy of a file that is also in a shared directory, unless the file is
//     pinned or the mirror is offline. It restores the copy if containerd discards that file within
//     an hour.
//   - Byte ranges pass through uncached and unverified, unless they add up to an eighth of the
//     file. Manifests in the obsolete schema 1 are not cached, and neither is content that cannot
//     be verified, such as a layer with a SHA-512 digest.
//   - The mirror hides the hub's storage protocol Xet, with which clients would bypass it. Hugging
//     Face's Python client still bypasses it for files over 50 GB, and for commits whose listing it
//     has cached from the hub.
//   - While the daemon stops, running pulls can finish. New ones get status 503, so that the
//     runtime uses the registry.
//   - "tapestry mirror ls", rm and verify know digests, pinned names, and the public tags that were
//     pulled within --mirror-remember.
//   - The content of localhost and of loopback addresses is not exchanged with peers, because it
//     is another server on each host. The hub, and an origin without a wildcard, count as naming
//     it.
//   - A repository that starts to refuse anonymous requests becomes private in the cache too.
//
// Of the layers that an image's first pull has skipped, up to 1,024 are tracked for outages. The
// link in an HTML tag is rewritten only if the tag has at most 64 KiB.
//
// Of several keys such as HOST/team in the credentials, the longest match applies. The mirror never
// writes to a shared directory, and ignores the symbolic links there.
package mirror
