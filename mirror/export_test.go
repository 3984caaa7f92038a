package mirror

// PauseHashing takes all hashing slots until resume is called.
func (m *Mirror) PauseHashing() (resume func()) { return m.cache.PauseHashing() }

// VerifiedFiles returns the number of files with a running or finished verification.
func (m *Mirror) VerifiedFiles() int { return m.cache.Verifications() }
