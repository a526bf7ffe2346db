package registry

import (
	"net/http"
	"slices"
	"strings"
)

// A signature policy exempts the accounts that may push or scan, because their tools must read an image before it is
// signed. A container runtime gets no such exemption, so that a pull secret with too many permissions doesn't turn the
// policy off. Any client can choose its User-Agent header, so this stops only accidents.

// runtimes holds the products with which the User-Agent headers of container runtimes begin, in lower case. BuildKit,
// Helm, Buildah and skopeo use the same libraries, but give their own names. `docker buildx imagetools` doesn't, and
// can't be told from containerd.
var runtimes = []string{
	"containerd", // also ctr, nerdctl and k3s
	"docker",     // the engine, with either image store
	"cri-o",
	"containers", // Podman, which names its library
	"libpod",     // old versions of Podman
	"apptainer",
}

// productOf returns the first product in a request's User-Agent header, in lower case and without its version.
func productOf(r *http.Request) string {
	product, _, _ := strings.Cut(r.UserAgent(), "/")
	return strings.ToLower(product)
}

func isRuntime(r *http.Request) bool { return slices.Contains(runtimes, productOf(r)) }
