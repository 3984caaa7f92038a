// Package apps has no code. The packages below it are the daemon and what it offers:
//   - daemon assembles and runs the others.
//   - config has its settings, and control its API on a Unix socket.
//   - files shares, downloads and updates files and folders.
//   - tunnel connects TCP programs by name, and containers configures container runtimes for the
//     mirror.
//   - kubo publishes for an IPFS node, live is the web page, doctor diagnoses problems, and
//     hostnames names the hosts.
//
// They may import everything but cmd, and only cmd imports them. Their names may change in any
// release. Begin with daemon/daemon.go.
package apps
