// Package clientcheck implements `pier doctor --image`, which checks the way from a client's machine to the registry.
// The nodes can't do that, because they share neither the clients' network nor their trusted CAs. Start reading at Run.
//
// The check sends the requests of `docker push` and `docker pull`. It doesn't use client.Client, which avoids exactly
// the faults that the check looks for: that client chooses a working address, ignores the login address in a challenge,
// uploads without PATCH, and asks for no redirects. Package remote can't upload, and doesn't say which request failed.
package clientcheck
