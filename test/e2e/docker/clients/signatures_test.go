//go:build e2e

package clients

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// The test follows docs/guides/signatures.md. Cosign signs at one node, in both formats. Docker and Podman
// pull at another one, as a user that may not push.
func TestOnlySignedImagesArePulled(t *testing.T) {
	if !inLAN(t) {
		return
	}
	startEngines(t)
	startNodes(t)
	must, node := must(t), names()
	for _, user := range []string{"root", "kubelet"} {
		must(attempt(home("node1"), nil, passwordOf(user)+"\n", "ip", "netns", "exec", "node1", "pier", "user", "add", user,
			"--password-stdin"))
	}
	must(runOn("node1", "pier", "access", "grant", "kubelet", "pull", "prod/**"))
	trustNodes(t)
	ci := newKit(t).withClusterCA()
	ci.env = append(ci.env, "COSIGN_PASSWORD=")
	for _, signer := range []string{"release", "checked"} {
		must(ci.run("cosign", "generate-key-pair", "--output-key-prefix", signer))
		must(runOn("node1", "pier", "policy", "signer", "add", signer, "--key", filepath.Join(ci.home, signer+".pub")))
	}
	must(runOn("node1", "pier", "policy", "set", "prod/**", "--signers", "release", "--yes"))
	must(runOn("node1", "pier", "policy", "set", "prod/checked", "--signers", "release,checked", "--yes"))
	must(ci.runLogin(passwordOf("root"), "crane", "auth", "login", node[0], "-u", "root", "--password-stdin"))
	cluster := newKit(t).withClusterCA()
	cluster.env = append(cluster.env, "REGISTRY_AUTH_FILE="+filepath.Join(cluster.home, ".docker", "config.json"))
	must(cluster.runLogin(passwordOf("kubelet"), "docker", "login", "-u", "kubelet", "--password-stdin", node[1]))

	sign := func(signer, image string, bundle bool) {
		must(ci.run("cosign", "sign", "--key", signer+".key", "--yes", "--tlog-upload=false", "--use-signing-config=false",
			fmt.Sprint("--new-bundle-format=", bundle), node[0]+"/"+image))
	}
	for image, bundle := range map[string]bool{"prod/tag:1": false, "prod/bundle:1": true, "prod/checked:1": true} {
		must(ci.run("crane", "push", ci.layout, node[0]+"/"+image))
		signer, policy := "release", `prod/\*\*`
		if image == "prod/checked:1" {
			sign(signer, image, bundle)
			signer, policy = "checked", `prod/checked and prod/\*\*`
		}
		for _, engine := range []string{"docker", "podman"} {
			refusedWith(t, cluster.env, engine+", unsigned image",
				image+` is not signed by `+signer+` \(policy `+policy+`\)`, engine, "pull", node[1]+"/"+image)
		}
		sign(signer, image, bundle)
		for _, engine := range []string{"docker", "podman"} {
			must(cluster.run(engine, "pull", node[1]+"/"+image))
		}
		must(cluster.run("cosign", "verify", "--key", filepath.Join(ci.home, signer+".pub"), "--insecure-ignore-tlog",
			fmt.Sprint("--new-bundle-format=", bundle), node[1]+"/"+image))
		wantOutput(t, must(runOn("node3", "pier", "image", "verify", image)), "is signed by "+signer)
	}
}

// The test follows "Use an RSA key" in docs/guides/signatures.md, for each size of key and each format of cosign.
func TestImagesSignedWithRSAKeysArePulled(t *testing.T) {
	if !inLAN(t) {
		return
	}

	startNodes(t)
	must, node := must(t), names()
	for _, user := range []string{"root", "kubelet"} {
		must(attempt(home("node1"), nil, passwordOf(user)+"\n", "pier", "user", "add", user, "--password-stdin"))
	}
	must(runOn("node1", "pier", "access", "grant", "kubelet", "pull", "prod/**"))
	trustNodes(t)

	ci, puller := newKit(t).withClusterCA(), newKit(t).withClusterCA()
	ci.env = append(ci.env, "COSIGN_PASSWORD=")
	must(craneClient{ci}.login(node[0], "root", passwordOf("root")))
	must(craneClient{puller}.login(node[1], "kubelet", passwordOf("kubelet")))

	for _, bits := range []string{"2048", "3072", "4096"} {
		signer := "rsa" + bits
		must(ci.run("openssl", "genrsa", "-out", signer+".pem", bits))
		must(ci.run("cosign", "import-key-pair", "--key", signer+".pem", "--output-key-prefix", signer))
		must(runOn("node1", "pier", "policy", "signer", "add", signer, "--key", filepath.Join(ci.home, signer+".pub")))
		must(runOn("node1", "pier", "policy", "set", "prod/"+signer+"/**", "--signers", signer, "--yes"))

		for format, isBundle := range map[string]bool{"tag": false, "bundle": true} {
			repo := "prod/" + signer + "/" + format
			must(ci.run("crane", "push", ci.layout, node[0]+"/"+repo+":signed"))
			must(ci.run("crane", "mutate", node[0]+"/"+repo+":signed", "--label=a=b", "-t", node[0]+"/"+repo+":unsigned"))
			must(ci.run("cosign", "sign", "--key", signer+".key", "--yes", "--tlog-upload=false",
				"--use-signing-config=false", fmt.Sprint("--new-bundle-format=", isBundle), node[0]+"/"+repo+":signed"))

			hasSignatureTag := strings.Contains(must(ci.run("crane", "ls", node[0]+"/"+repo)), ".sig")
			if hasSignatureTag == isBundle {
				t.Errorf("%s has a signature under a tag = %t, want %t", repo, hasSignatureTag, !isBundle)
			}

			must(puller.run("crane", "pull", node[1]+"/"+repo+":signed", "image.tar"))
			wantOutput(t, must(runOn("node3", "pier", "image", "verify", repo+":signed")), "is signed by "+signer)
			refusedWith(t, puller.env, "crane, unsigned image", repo+":unsigned is not signed by "+signer,
				"crane", "pull", node[1]+"/"+repo+":unsigned", filepath.Join(puller.home, "image.tar"))
		}
	}
}

// Clients verify an image through its attachments, which have no signatures themselves. The policy must serve those
// that real tools write, and still refuse an archive that poses as one.
func TestAttachmentsOfASignedBuildNeedNoSignature(t *testing.T) {
	if !inLAN(t) {
		return
	}

	startNodes(t)
	must, node := must(t), names()
	for _, user := range []string{"root", "kubelet"} {
		must(attempt(home("node1"), nil, passwordOf(user)+"\n", "pier", "user", "add", user, "--password-stdin"))
	}
	must(runOn("node1", "pier", "access", "grant", "kubelet", "pull", "prod/**"))
	trustNodes(t)

	ci := newBuildKit(t, newKit(t).withClusterCA()).(buildKit)
	ci.env = append(ci.env, "COSIGN_PASSWORD=")
	must(ci.login(node[0], "root", passwordOf("root")))
	must(ci.run("cosign", "generate-key-pair"))

	publicKey := filepath.Join(ci.home, "cosign.pub")
	must(runOn("node1", "pier", "policy", "signer", "add", "release", "--key", publicKey))
	must(runOn("node1", "pier", "policy", "set", "prod/**", "--signers", "release", "--yes"))

	puller := newKit(t).withClusterCA()
	must(craneClient{puller}.login(node[1], "kubelet", passwordOf("kubelet")))
	containerd := newContainerd2(t, newKit(t)).(*ctr)
	must(containerd.login(node[1], "kubelet", passwordOf("kubelet")))

	writeFile(t, filepath.Join(ci.home, "predicate.json"), `{"tested":true}`)
	writeFile(t, filepath.Join(ci.home, "sbom.spdx"), "SPDXVersion: SPDX-2.3\n")

	for repo, cosign := range map[string][]string{
		"prod/cosign2": {filepath.Join(repository(t), ".build", "bin", "cosign2", "cosign")},
		"prod/cosign3": {"cosign", "--use-signing-config=false"},
	} {
		pushed, pulled := node[0]+"/"+repo+":1", node[1]+"/"+repo+":1"
		sign := func(args ...string) {
			args = append(args, "--key=cosign.key", "--yes", "--tlog-upload=false")
			must(ci.run(cosign[0], append(args, cosign[1:]...)...))
		}

		must(ci.push(node[0], repo))
		if _, err := containerd.images("pull", node[1], pulled); err == nil {
			t.Errorf("containerd has pulled %s before it was signed, want a refusal", repo)
		}

		sign("sign", pushed)
		sign("attest", pushed, "--predicate=predicate.json")
		must(ci.run("oras", "attach", pushed, "sbom.spdx", "--artifact-type=text/spdx"))
		must(ci.run("oras", "attach", pushed, "predicate.json", "--artifact-type=application/x-result",
			"--distribution-spec=v1.1-referrers-tag"))

		must(containerd.images("pull", node[1], pulled))
		for _, verb := range []string{"verify", "verify-attestation"} {
			must(puller.run(cosign[0], verb, "--key", publicKey, "--insecure-ignore-tlog", pulled))
		}

		copyAll := []string{"cp", "--recursive", pulled, "--to-oci-layout", puller.newPullDir()}
		must(puller.run("oras", copyAll...))
		wantOutput(t, must(puller.run("oras", "discover", pulled, "--distribution-spec=v1.1-referrers-tag")), "x-result")

		archive := must(ci.run("oras", "attach", pushed, "noise", "--artifact-type=application/x-binary",
			"--format=go-template={{.digest}}"))
		refusedWith(t, puller.env, "oras, binary attachment", "binary attachments need one",
			"oras", "pull", node[1]+"/"+repo+"@"+archive)

		sign("sign", node[0]+"/"+repo+"@"+archive)
		must(puller.run("oras", copyAll...))
	}
}

// trustNodes installs the cluster's CA on the client.
func trustNodes(t *testing.T) {
	var ca struct{ Fingerprint string }
	check(t, json.Unmarshal([]byte(must(t)(runOn("node1", "pier", "cluster", "ca", "-o", "json"))), &ca))
	must(t)(attempt("/", nil, "", "pier", "setup", names()[0], names()[1], "--fingerprint", ca.Fingerprint))
}
