package registries

import (
	"fmt"
	"net/http"
)

// profile describes how one registry behaves.
//
// Each trait cites its source, which is a GitHub issue or pull request (REPOSITORY#NUMBER), a file in a GitHub
// repository, or a URL. "Inferred" marks a guess. Whatever a profile doesn't mention is inferred too: it follows the
// distribution specification, with a referrers API, all tags on one page, and 404 for unknown names. Behaviors that a
// registry has since fixed stay in its profile, because older installations still have them.
type profile struct {
	name           string
	user, password string // empty for anonymous access
	apiPath        string // precedes /v2/ in all URLs
	namespace      string // precedes all repository names
	hasCatalog     bool   // whether the user may list the repositories

	// fallbackTags says that referrers are published under sha256-… tags, because the referrers API doesn't work.
	fallbackTags bool
	// referrersUncertain says that the referrers API fails with a status that may be temporary. A transfer may
	// then fail because referrers could be missing.
	referrersUncertain bool

	traits []trait // in the order in which they see a request
}

func profiles() []profile {
	return []profile{
		dockerHub(), github(), quay(), kubernetes(), publicECR(), privateECR(), google(), microsoft(), azure(), nvidia(),
		gitlab(), harbor(), artifactory(), artifactoryAPI(), nexus(),
	}
}

func dockerHub() profile {
	tokens := bearer{
		// Docker Hub's token service is described in docker/hub-feedback#2094, which also shows that no token covers the
		// catalog.
		realm: "/token", onOtherHost: true, service: "registry.docker.io", expiresIn: 300,
		// Tokens omit the scopes of unknown repositories; see docker/hub-feedback#1771 and distribution/distribution#4354.
		omitsUnknown: true,
	}

	return profile{name: "docker-hub", traits: []trait{
		storage,
		tokens.authenticate,
		// Manifest requests are subject to a pull limit; see
		// https://gist.github.com/jeversol/369009aaad4cd2cd8e2610fa68d4c4be for HEAD, and docker-cache#829 for GET.
		onRequestKind(manifests, pullLimit),
		// Blob downloads are redirected to a storage host; see opencontainers/distribution-spec#299.
		onRequestKind(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func github() profile {
	tokens := bearer{
		// The token service follows the trace in oras#1128. That it answers 403 for unknown repositories is a guess based on
		// that trace.
		realm: "/token", service: "ghcr.io", pingScope: pullScope("user/image"), deniesUnknown: true,
	}

	return profile{name: "ghcr.io", fallbackTags: true, traits: []trait{
		storage,
		onPath("/-/packages", failWith(http.StatusTooManyRequests)),
		tokens.authenticate,
		// The referrers API redirects to the website, which responds with 429; see artifacthub/hub#4785.
		onRequestKind(referrers, redirectToPage("/-/packages")),
		// Tag lists are paginated; see meziantou/Meziantou.Framework#2190.
		onRequestKind(tagList, pages{cursor: "last"}.serve),
		// Blob downloads are assumed to be redirected to a storage host. No source confirms this.
		onRequestKind(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func quay() profile {
	return profile{name: "quay.io", traits: []trait{
		storage,
		// The settings of the token service come from oci/private/authn.bzl in bazel-contrib/rules_oci. The 401 for unknown
		// names is inferred.
		bearer{realm: "/v2/auth", service: "quay.io", omitsUnknown: true}.authenticate,
		// Tag lists are paginated; see deitch/docker_registry2#56. By 2024, quay.io had switched to "last"
		// (deitch/docker_registry2#106).
		onRequestKind(tagList, pages{cursor: "next_page"}.serve),
		// Blob downloads are assumed to be redirected to a storage host. No source confirms this.
		onRequestKind(blobGet, redirectToStorage(http.StatusFound)),
	}}
}

// kubernetes follows cmd/archeio/docs/request-handling.md in kubernetes/registry.k8s.io. The status of the redirects is
// from kubernetes/registry.k8s.io#162.
func kubernetes() profile {
	redirect := redirectToStorage(http.StatusTemporaryRedirect)

	return profile{name: "registry.k8s.io", traits: []trait{
		storage,
		onRequestKind(catalog, failWith(http.StatusNotFound)),
		onRequestKind(manifests, redirect),
		onRequestKind(blobs, redirect),
		onRequestKind(tagList, redirect),
		onRequestKind(referrers, redirect),
	}}
}

func publicECR() profile {
	tokens := bearer{
		// The settings of the token service come from helm/helm#12491.
		realm: "/token/", service: "public.ecr.aws", globalScope: "aws",
		// An invalid token gets status 400; see aws/containers-roadmap#2835.
		onBadToken: failWith(http.StatusBadRequest),
	}

	return profile{name: "public-ecr", traits: []trait{
		storage,
		tokens.authenticate,
		// A HEAD request for a blob gets a challenge even with a valid token; see aws/containers-roadmap#2671.
		onRequestKind(blobHead, tokens.challenge),
		// Blob downloads are redirected to a storage host; see distribution/distribution#4383.
		onRequestKind(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
		// Manifest responses lack the Docker-Content-Digest header; see aws/containers-roadmap#1931.
		onRequestKind(manifestGet, omitDigestHeader),
		// The registry is assumed to have no catalog API. No source confirms this.
		onRequestKind(catalog, failWith(http.StatusNotFound)),
	}}
}

// privateECR has a fixed password, because a credential helper is a separate process and can't run on the fake clock.
// Its catalog is inferred.
func privateECR() profile {
	return profile{name: "private-ecr", user: "AWS", password: "secret", hasCatalog: true, traits: []trait{
		storage,
		// The registry uses Basic authentication; see broadinstitute/cromwell#4864. The text of the challenge is inferred.
		requireBasicAuth(`Basic realm="https://ecr.example/",service="ecr.amazonaws.com"`),
		// Manifest responses lack the Docker-Content-Digest header; see ChangemakerStudios/Docker.Registry.DotNet#34.
		onRequestKind(manifestGet, omitDigestHeader),
		// Tag lists are paginated; see deitch/docker_registry2#34.
		onRequestKind(tagList, pages{cursor: "last", absolute: true}.serve),
		// Blob downloads are assumed to be redirected to a storage host. No source confirms this.
		onRequestKind(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func google() profile {
	// The password is a JSON key file with several lines; see rancher#6956.
	const keyFile = "{\n  \"type\": \"service_account\",\n  \"project_id\": \"example\"\n}"

	return profile{name: "google", user: "_json_key", password: keyFile, traits: []trait{
		storage,
		// The settings of the token service come from containers/image#211. The 403 for unknown names is inferred from
		// docker/hub-feedback#1771.
		bearer{realm: "/v2/token", service: "gcr.io", deniesUnknown: true}.authenticate,
		// Blob downloads are assumed to be redirected to a storage host. No source confirms this.
		onRequestKind(blobGet, redirectToStorage(http.StatusFound)),
	}}
}

// microsoft has a public catalog (microsoft/containerregistry#118).
func microsoft() profile {
	return profile{name: "mcr.microsoft.com", hasCatalog: true, traits: []trait{
		storage,
		// Blob downloads are assumed to be redirected, because microsoft/containerregistry#13 mentions a separate data host.
		onRequestKind(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

// azure has a catalog (Azure/acr#50).
func azure() profile {
	return profile{name: "azure", user: "puller", password: "secret", hasCatalog: true, traits: []trait{
		storage,
		// The settings of the token service come from docs/Token-BasicAuth.md in Azure/acr.
		bearer{realm: "/oauth2/token", service: "example.azurecr.io", field: "access_token"}.authenticate,
		// Tag lists are paginated; see CybercentreCanada/assemblyline-core#1147.
		onRequestKind(tagList, pages{cursor: "last"}.serve),
		// Blob downloads are redirected to a storage host; see Azure/acr#217. The status is inferred.
		onRequestKind(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func nvidia() profile {
	tokens := bearer{
		// sapcc/keppel#731: the challenge has no service, and tokens last ten minutes.
		realm: "/proxy_auth", expiresIn: 600,
		// nvidia-container-toolkit#1945: an expired token leads to another realm, which refuses anonymous clients.
		onBadToken: func(x exchange) {
			x.sendChallenge(fmt.Sprintf(`Bearer realm="%s/token",error="invalid_token"`, x.otherURL))
		},
	}

	return profile{name: "nvcr.io", traits: []trait{
		onPath("/token", failWith(http.StatusUnauthorized)),
		tokens.authenticate,
	}}
}

// gitlab refuses to list its repositories (portainer/portainer#2956).
func gitlab() profile {
	return profile{name: "gitlab", user: "deploy-token", password: "secret", fallbackTags: true, traits: []trait{
		storage,
		// The settings of the token service come from oci/private/authn.bzl in bazel-contrib/rules_oci. The 401 for unknown
		// names is inferred.
		bearer{realm: "/jwt/auth", onOtherHost: true, service: "container_registry", omitsUnknown: true}.authenticate,
		// GitLab is assumed to have no referrers API. No source confirms this.
		onRequestKind(referrers, failWith(http.StatusNotFound)),
		// Blob downloads are assumed to be redirected to a storage host. No source confirms this.
		onRequestKind(blobs, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

// harbor follows src/server/middleware/v2auth/auth.go in goharbor/harbor, which switches to a Basic challenge for the
// catalog and for tokens that it doesn't accept. The user has the permission to read the catalog.
func harbor() profile {
	credentials := requireBasicAuth(`Basic realm="harbor"`)
	tokens := bearer{realm: "/service/token", service: "harbor-registry", acceptsBasic: true, onBadToken: credentials}

	return profile{name: "harbor", user: "robot$pier", password: "secret", hasCatalog: true, traits: []trait{
		onRequestKind(catalog, credentials),
		tokens.authenticate,
		// Tag lists are paginated; see meziantou/Meziantou.Framework#2190.
		onRequestKind(tagList, pages{cursor: "last"}.serve),
	}}
}

// artifactory is reached as Docker reaches it, with the repository key at the start of each image name.
func artifactory() profile {
	p := profile{name: "artifactory", user: "pier", password: "secret", namespace: "docker-local", fallbackTags: true}
	p.traits = []trait{
		storage,
		// The catalog API responds with 404; see regclient#792.
		onRequestKind(catalog, failWith(http.StatusNotFound)),
		// The path and the name of the token service are guesses.
		bearer{realm: "/v2/token", service: "artifactory"}.authenticate,
		// The referrers API responds with 406; see google/go-containerregistry#2026.
		onRequestKind(referrers, failWith(http.StatusNotAcceptable)),
		// Paginated tag lists have broken Link headers; see renovatebot/renovate#15080.
		onRequestKind(tagList, brokenLinks),
		// Blob downloads are redirected to a storage host; see jfrog/artifactory-client-java#282.
		onRequestKind(blobGet, redirectToStorage(http.StatusFound)),
	}
	return p
}

// artifactoryAPI is reached below the path that also has the catalog (jfrog/artifactory-docker-examples#168).
func artifactoryAPI() profile {
	p := profile{name: "artifactory-api", user: "pier", password: "secret", hasCatalog: true, fallbackTags: true}
	p.apiPath = "/artifactory/api/docker/docker-local"
	p.traits = []trait{
		belowAPIPath,
		// The path and the name of the token service are guesses.
		bearer{realm: "/v2/token", service: "artifactory"}.authenticate,
		// The referrers API responds with 406; see google/go-containerregistry#2026.
		onRequestKind(referrers, failWith(http.StatusNotAcceptable)),
	}
	return p
}

// nexus is reached at the port of a Docker connector. Its catalog is inferred.
func nexus() profile {
	return profile{name: "nexus", user: "pier", password: "secret", hasCatalog: true, fallbackTags: true, traits: []trait{
		// The registry uses Basic authentication; see sonatype/nexus-public#921.
		requireBasicAuth(`BASIC realm="Sonatype Nexus Repository Manager"`),
		// HEAD requests for manifests fail; see merll/docker-registry-util#3, from 2017. The status is inferred.
		onRequestKind(manifestHead, failWith(http.StatusNotFound)),
		// Paginated tag lists have broken Link headers; see sonatype/nexus-public#1011.
		onRequestKind(tagList, brokenLinks),
		// The referrers API is assumed to fail with 400. No source confirms this status.
		onRequestKind(referrers, failWith(http.StatusBadRequest)),
	}}
}
