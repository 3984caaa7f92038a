//go:build long

package service_test

import "testing"

func TestHundredReplicas(t *testing.T) { testManyReplicas(t, 100) }
