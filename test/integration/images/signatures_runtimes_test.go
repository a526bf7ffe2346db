package images_test

import (
	"testing"

	"pier/internal/oci"
	"pier/test/kit/apitest"
)

// The keys are the User-Agent headers of real clients, and the values say whether the client is a container runtime.
var userAgents = map[string]bool{
	"containerd/v2.1.0":     true,
	"containerd/1.6.20~ds1": true,
	"docker/29.1.0 go/go1.25.4 os/linux arch/amd64 containerd-client/2.2.0+unknown storage-driver/overlayfs": true,

	"cri-o/1.34.0 go/go1.24.6 os/linux arch/amd64":    true,
	"containers/5.23.1 (github.com/containers/image)": true,
	"libpod/1.6.4": true,
	"Apptainer/1.4.0 (Linux amd64) Go/1.23.6": true,

	"buildkit/v0.35": false,
	"Buildah/1.28.2": false,
	"skopeo/1.9.3":   false,
	"cosign/v3.1.1 (linux; amd64) go-containerregistry/v0.22.1": false,

	"grype go-containerregistry/v0.22.1": false,
	"Docker-Client/28.2.2 (linux)":       false,
}

func TestRuntimeNeedsASignatureEvenIfItsAccountMayPush(t *testing.T) {
	for name, isRelayed := range map[string]bool{"served by the node": false, "relayed to the leader": true} {
		t.Run(name, func(t *testing.T) {
			withSigner(t, 2, func(f signing) {
				f.User("scanner", "scan:**")
				d, node := f.push(apitest.Runnable("1")), f.Nodes[1]

				bearer := func(user, actions string) string {
					return "Authorization: Bearer " + f.Token(f.Nodes[0], user, "repository:prod/app:"+actions)
				}
				pullers := []string{f.As("ci"), bearer("ci", "pull"), f.As("scanner"), bearer("scanner", "pull")}
				pusher := bearer("ci", "pull,push")

				if isRelayed {
					node.Log.Lag()
					node.UseLog(behindLog{node.Log, f.Nodes[0].ID})
				}

				want := func(status int, method, agent string, headers ...string) {
					t.Helper()
					for _, ref := range []string{"1", d.String()} {
						got := f.DoOn(node, method, prodManifests+ref, nil, append(headers, "User-Agent: "+agent)...)
						if got.StatusCode != status {
							t.Errorf("%s of %s by %s with %.40q = %d, want %d", method, ref, agent, headers, got.StatusCode, status)
						}
					}
				}

				for agent, isRuntime := range userAgents {
					status := map[bool]int{true: 403, false: 200}[isRuntime]
					for _, method := range []string{"HEAD", "GET"} {
						for _, credentials := range pullers {
							want(status, method, agent, credentials)
						}
						want(200, method, agent, pusher)
					}
				}

				// Without a token, only the method and the Accept header show that containerd is about to push.
				const containerd, oneType = "containerd/v2.1.0", "Accept: " + oci.TypeOCIManifest + ", */*"
				want(200, "HEAD", containerd, f.As("ci"), oneType)
				want(403, "GET", containerd, f.As("ci"), oneType)
				want(403, "HEAD", containerd, f.As("kubelet"), oneType)

				f.push(f.release.Sign(d))
				want(200, "GET", containerd, f.As("ci"))
			})
		})
	}
}
