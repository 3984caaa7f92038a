// Package contract tests a node and its HTTP service with boxo's client and with
// go-libp2p-routing-helpers. The main module imports neither: through OpenCensus, the client
// requires an old genproto, which makes gRPC's imports ambiguous in an importer's workspace.
package contract
