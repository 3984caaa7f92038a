//go:build xds

package main

// Only this package registers gRPC's outlier detection. It takes minutes to compile.
import _ "google.golang.org/grpc/xds"
