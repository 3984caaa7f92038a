package wire

import "crypto/sha256"

// maxInlineKeySize is the size in bytes of the longest public key that a peer ID embeds instead of
// hashing it (see libp2p's peer ID specification). Ed25519 keys have 36 bytes, RSA keys several
// hundred.
const maxInlineKeySize = 42

// PeerOf returns the binary peer ID for a public key, which is a multihash of the key.
func PeerOf(publicKey []byte) []byte {
	if len(publicKey) <= maxInlineKeySize {
		return append([]byte{0x00, byte(len(publicKey))}, publicKey...)
	}
	hash := sha256.Sum256(publicKey)
	return append([]byte{0x12, sha256.Size}, hash[:]...)
}
