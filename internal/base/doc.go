// Package base has no code. The packages below it are small libraries that know nothing of the
// overlay, such as job (goroutines and backoff), input (text that people have typed), atomicfile
// and lru.
//
// They import only each other, and can be read in any order.
package base
