//go:build e2e

package clients

import (
	"path/filepath"
	"testing"
)

// A pipeline and its cluster often share one account that may push. The pipeline's tools must read the image before
// it is signed, and the container runtimes must not get it until then.
func TestRuntimesOfAPusherGetOnlySignedImages(t *testing.T) {
	if !inLAN(t) {
		return
	}

	startEngines(t)
	startNodes(t)
	must, node := must(t), names()
	must(attempt(home("node1"), nil, rootPassword+"\n", "pier", "user", "add", "root", "--password-stdin"))
	secret := must(runOn("node1", "sh", "-c", "pier robot add ci --grant 'push:prod/**' 2>/dev/null"))
	trustNodes(t)

	ci := newBuildKit(t, newKit(t).withClusterCA()).(buildKit)
	ci.env = append(ci.env, "COSIGN_PASSWORD=", "REGISTRY_AUTH_FILE="+filepath.Join(ci.home, ".docker", "config.json"))
	ci.kit = withOfflineGrype(t, ci.kit)
	for _, address := range node[:2] {
		must(ci.runLogin(secret, "docker", "login", "-u", "ci", "--password-stdin", address))
	}

	must(ci.run("cosign", "generate-key-pair"))
	must(runOn("node1", "pier", "policy", "signer", "add", "release", "--key", filepath.Join(ci.home, "cosign.pub")))
	must(runOn("node1", "pier", "policy", "set", "prod/**", "--signers", "release", "--yes"))

	runtimes := map[string]func(image string) (string, error){
		"Docker": func(image string) (string, error) { return ci.run("docker", "pull", image) },
		"Podman": func(image string) (string, error) { return ci.run("podman", "pull", image) },
	}
	versions := map[string]client{"containerd": newCtr(t, newKit(t)), "containerd 2": newContainerd2(t, newKit(t))}
	for name, c := range versions {
		must(c.login(node[1], "ci", secret))
		runtimes[name] = func(image string) (string, error) { return c.(*ctr).images("pull", node[1], image) }

		// The second push finds the unsigned image in the registry.
		must(c.push(node[1], "prod/pushed"))
		must(c.push(node[1], "prod/pushed"))
	}

	for repo, cosign := range map[string][]string{
		"prod/cosign2": {filepath.Join(repository(t), ".build", "bin", "cosign2", "cosign")},
		"prod/cosign3": {"cosign", "--use-signing-config=false"},
	} {
		pushed, pulled := node[0]+"/"+repo+":1", node[1]+"/"+repo+":1"

		must(ci.push(node[0], repo))
		must(ci.build("FROM "+pushed+"\n", "--output", "type=local,dest="+ci.newPullDir()))
		must(ci.run("skopeo", "copy", "--all", "docker://"+pushed, "oci:"+ci.newPullDir()))

		// Grype asks the local runtimes first, and reads the image itself once they have been refused.
		wantOutput(t, must(ci.run("grype", pushed, "-o", "json")), `"imageID": ?"sha256:`)
		scan := []string{"PIER_SERVER=https://" + node[0], "PIER_TOKEN=" + secret, "pier", "scan", "run", repo + ":1"}
		must(ci.run("env", append(scan, "--with", "grype")...))

		for name, pull := range runtimes {
			out, err := pull(pulled)
			if err == nil {
				t.Errorf("%s has pulled %s before it was signed, want a refusal", name, repo)
			}
			wantOutput(t, out, "is not signed by release|403 Forbidden")
			t.Logf("message: %s, unsigned image: %s", name, errorLines(out))
		}

		sign := []string{"sign", pushed, "--key=cosign.key", "--yes", "--tlog-upload=false"}
		must(ci.run(cosign[0], append(sign, cosign[1:]...)...))

		for _, pull := range runtimes {
			must(pull(pulled))
		}
	}
}

// withOfflineGrype returns a copy of k whose Grype has a database without vulnerabilities, and looks for no updates.
func withOfflineGrype(t *testing.T, k kit) kit {
	k.env = append(k.env, "GRYPE_DB_AUTO_UPDATE=false", "GRYPE_CHECK_FOR_APP_UPDATE=false")

	seed := filepath.Join(repository(t), "test", "e2e", "scanners", "testdata", "grype-seed.sql")
	must(t)(k.all([]string{"sqlite3", "seed.db", ".read " + seed}, []string{"grype", "db", "import", "seed.db"}))
	return k
}
