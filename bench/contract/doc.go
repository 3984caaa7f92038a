// Package contract tests a node and its HTTP service with boxo's client and with
// go-libp2p-routing-helpers, and runs programs with kad-dht and with tapestry. The main module
// imports none of these: through OpenCensus, the client requires an old genproto, which makes
// gRPC's imports ambiguous in an importer's workspace.
package contract
