// Package mirror keeps copies of container images and other files near the machines that use them.
// One runs on each machine. What a client asks for comes from this machine, else from the nearest
// other one that has it, else from its origin:
//
//	m, err := mirror.New(mirror.Config{Node: node, Host: host, Folder: "/var/cache/mirror"})
//	http.ListenAndServe("127.0.0.1:5050", m)
//
// It answers the pull requests of the OCI distribution specification, with the registry's name in
// the query (?ns=, as containerd sends it) or at the beginning of the path. Clients of the Hugging
// Face Hub find it at /hf. GET /sha256/HEX?from=URL gets any other file whose SHA-256 is known.
//
// Machines pass a file on while they still receive it. Of those that want a new file at the same
// time, one gets it from the origin. The others get it from each other: a machine sends a large
// file to one other at a time, and names that one to whoever else asks.
//
// Files travel in parts of 1 MiB, from up to three machines at once. Only the SHA-256 of the whole
// file is known at first. SHA-256 reads a file from its beginning to its end, and has a state after
// each part. Machines that have the file tell these states. A part is right if it leads from one
// state to the next. The rules for whom to believe:
//
//   - A machine with the whole file has to prove its list before a client gets anything: its last
//     part has to lead from its last state to the SHA-256 of the file.
//   - Up to three machines are asked for their lists. If they differ, each has to send the part
//     after the last difference. Only a right state leads to the next one, so only the right list
//     can be proven. It does not matter how many others say the same.
//   - While a file is new, there are no whole lists. If two differ then, the origin sends the part.
//   - Whoever has sent wrong bytes or a wrong list is not asked again for an hour.
//   - The last byte of a file is held back until all of it has the right SHA-256.
//
// So a lie costs a few parts. If only one machine has a file, it can still make a list that is
// wrong in the middle only. Then the client is cut off there, and gets the right bytes when it
// tries again.
//
// The origin decides who may have what. A client gets a file of a repository only if the origin
// would give it to the client, wherever the bytes come from. Other members of the overlay are
// trusted: they can get every file whose SHA-256 they know. While an origin does not answer, they
// tell each other what it has said to everybody, such as which manifest a tag names.
//
// The parts:
//   - requests of clients: registry.go for images, models.go for models, files.go for any other
//     file; content.go sends what they name; xet.go keeps clients of a hub from bypassing the
//     mirror;
//   - origins: origin.go asks them, admitted.go and answers.go remember what they have said,
//     and lend.go lends it to other machines;
//   - blobs, on disk and between machines: internal/cache.
package mirror
