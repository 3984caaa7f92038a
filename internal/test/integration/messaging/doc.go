// Package messaging tests messages in whole overlays: failover, RouteToAll and Gather.
package messaging
