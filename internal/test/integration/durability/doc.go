// Package durability tests that acknowledged work survives restarts, rollouts and partitions:
// values, counters, registers, leaders and messages to all servers.
package durability
