// Package scenarios tests the overlay with whole simulations, which it judges by their reports.
// Tests that inspect or steer the simulated nodes are in package sim.
package scenarios
