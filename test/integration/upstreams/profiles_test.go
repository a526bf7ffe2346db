package upstreams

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
		// docker/hub-feedback#2094, which also shows that no token covers the catalog
		realm: "/token", onOtherHost: true, service: "registry.docker.io", expiresIn: 300,
		// docker/hub-feedback#1771 and distribution/distribution#4354
		omitsUnknown: true,
	}

	return profile{name: "docker-hub", traits: []trait{
		storage,
		tokens.authenticate,
		// https://gist.github.com/jeversol/369009aaad4cd2cd8e2610fa68d4c4be for HEAD, and docker-cache#829 for GET
		on(manifests, pullLimit),
		// opencontainers/distribution-spec#299
		on(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func github() profile {
	tokens := bearer{
		// oras#1128. The 403 is inferred from that trace, whose token request had a second scope.
		realm: "/token", service: "ghcr.io", pingScope: pullScope("user/image"), deniesUnknown: true,
	}

	return profile{name: "ghcr.io", fallbackTags: true, traits: []trait{
		storage,
		at("/-/packages", fail(http.StatusTooManyRequests)),
		tokens.authenticate,
		// artifacthub/hub#4785, which also reports the website's 429
		on(referrers, redirectToPage("/-/packages")),
		// meziantou/Meziantou.Framework#2190
		on(tagList, pages{cursor: "last"}.serve),
		// The redirect is inferred.
		on(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func quay() profile {
	return profile{name: "quay.io", traits: []trait{
		storage,
		// oci/private/authn.bzl in bazel-contrib/rules_oci. The 401 for unknown names is inferred.
		bearer{realm: "/v2/auth", service: "quay.io", omitsUnknown: true}.authenticate,
		// deitch/docker_registry2#56. By 2024, quay.io had switched to "last" (deitch/docker_registry2#106).
		on(tagList, pages{cursor: "next_page"}.serve),
		// The redirect is inferred.
		on(blobGet, redirectToStorage(http.StatusFound)),
	}}
}

// kubernetes follows cmd/archeio/docs/request-handling.md in kubernetes/registry.k8s.io. The status of the redirects is
// from kubernetes/registry.k8s.io#162.
func kubernetes() profile {
	redirect := redirectToStorage(http.StatusTemporaryRedirect)

	return profile{name: "registry.k8s.io", traits: []trait{
		storage,
		on(catalog, fail(http.StatusNotFound)),
		on(manifests, redirect),
		on(blobs, redirect),
		on(tagList, redirect),
		on(referrers, redirect),
	}}
}

func publicECR() profile {
	tokens := bearer{
		// helm/helm#12491
		realm: "/token/", service: "public.ecr.aws", globalScope: "aws",
		// aws/containers-roadmap#2835
		onBadToken: fail(http.StatusBadRequest),
	}

	return profile{name: "public-ecr", traits: []trait{
		storage,
		tokens.authenticate,
		// aws/containers-roadmap#2671
		on(blobHead, tokens.challenge),
		// distribution/distribution#4383
		on(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
		// aws/containers-roadmap#1931
		on(manifestGet, omitDigestHeader),
		// The missing catalog is inferred.
		on(catalog, fail(http.StatusNotFound)),
	}}
}

// privateECR has a fixed password, because a credential helper is a separate process and can't run on the fake clock.
// Its catalog is inferred.
func privateECR() profile {
	return profile{name: "private-ecr", user: "AWS", password: "secret", hasCatalog: true, traits: []trait{
		storage,
		// broadinstitute/cromwell#4864. The text of the challenge is inferred.
		basic(`Basic realm="https://ecr.example/",service="ecr.amazonaws.com"`),
		// ChangemakerStudios/Docker.Registry.DotNet#34
		on(manifestGet, omitDigestHeader),
		// deitch/docker_registry2#34
		on(tagList, pages{cursor: "last", absolute: true}.serve),
		// The redirect is inferred.
		on(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

func google() profile {
	// rancher#6956
	const keyFile = "{\n  \"type\": \"service_account\",\n  \"project_id\": \"example\"\n}"

	return profile{name: "google", user: "_json_key", password: keyFile, traits: []trait{
		storage,
		// containers/image#211. The 403 for unknown names is inferred from docker/hub-feedback#1771.
		bearer{realm: "/v2/token", service: "gcr.io", deniesUnknown: true}.authenticate,
		// The redirect is inferred.
		on(blobGet, redirectToStorage(http.StatusFound)),
	}}
}

// microsoft has a public catalog (microsoft/containerregistry#118).
func microsoft() profile {
	return profile{name: "mcr.microsoft.com", hasCatalog: true, traits: []trait{
		storage,
		// Inferred from the separate data host in microsoft/containerregistry#13
		on(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

// azure has a catalog (Azure/acr#50).
func azure() profile {
	return profile{name: "azure", user: "puller", password: "secret", hasCatalog: true, traits: []trait{
		storage,
		// docs/Token-BasicAuth.md in Azure/acr
		bearer{realm: "/oauth2/token", service: "example.azurecr.io", field: "access_token"}.authenticate,
		// CybercentreCanada/assemblyline-core#1147
		on(tagList, pages{cursor: "last"}.serve),
		// Azure/acr#217. The status is inferred.
		on(blobGet, redirectToStorage(http.StatusTemporaryRedirect)),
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
		at("/token", fail(http.StatusUnauthorized)),
		tokens.authenticate,
	}}
}

// gitlab refuses to list its repositories (portainer/portainer#2956).
func gitlab() profile {
	return profile{name: "gitlab", user: "deploy-token", password: "secret", fallbackTags: true, traits: []trait{
		storage,
		// oci/private/authn.bzl in bazel-contrib/rules_oci. The 401 for unknown names is inferred.
		bearer{realm: "/jwt/auth", onOtherHost: true, service: "container_registry", omitsUnknown: true}.authenticate,
		// The missing referrers API is inferred.
		on(referrers, fail(http.StatusNotFound)),
		// The redirect is inferred.
		on(blobs, redirectToStorage(http.StatusTemporaryRedirect)),
	}}
}

// harbor follows src/server/middleware/v2auth/auth.go in goharbor/harbor, which switches to a Basic challenge for the
// catalog and for tokens that it doesn't accept. The user has the permission to read the catalog.
func harbor() profile {
	credentials := basic(`Basic realm="harbor"`)
	tokens := bearer{realm: "/service/token", service: "harbor-registry", acceptsBasic: true, onBadToken: credentials}

	return profile{name: "harbor", user: "robot$pier", password: "secret", hasCatalog: true, traits: []trait{
		on(catalog, credentials),
		tokens.authenticate,
		// meziantou/Meziantou.Framework#2190
		on(tagList, pages{cursor: "last"}.serve),
	}}
}

// artifactory is reached as Docker reaches it, with the repository key at the start of each image name.
func artifactory() profile {
	p := profile{name: "artifactory", user: "pier", password: "secret", namespace: "docker-local", fallbackTags: true}
	p.traits = []trait{
		storage,
		// regclient#792
		on(catalog, fail(http.StatusNotFound)),
		// The token service is inferred.
		bearer{realm: "/v2/token", service: "artifactory"}.authenticate,
		// google/go-containerregistry#2026
		on(referrers, fail(http.StatusNotAcceptable)),
		// renovatebot/renovate#15080
		on(tagList, brokenLinks),
		// jfrog/artifactory-client-java#282
		on(blobGet, redirectToStorage(http.StatusFound)),
	}
	return p
}

// artifactoryAPI is reached below the path that also has the catalog (jfrog/artifactory-docker-examples#168).
func artifactoryAPI() profile {
	p := profile{name: "artifactory-api", user: "pier", password: "secret", hasCatalog: true, fallbackTags: true}
	p.apiPath = "/artifactory/api/docker/docker-local"
	p.traits = []trait{
		belowAPIPath,
		// The token service is inferred.
		bearer{realm: "/v2/token", service: "artifactory"}.authenticate,
		// google/go-containerregistry#2026
		on(referrers, fail(http.StatusNotAcceptable)),
	}
	return p
}

// nexus is reached at the port of a Docker connector. Its catalog is inferred.
func nexus() profile {
	return profile{name: "nexus", user: "pier", password: "secret", hasCatalog: true, fallbackTags: true, traits: []trait{
		// sonatype/nexus-public#921
		basic(`BASIC realm="Sonatype Nexus Repository Manager"`),
		// merll/docker-registry-util#3, from 2017. The status is inferred.
		on(manifestHead, fail(http.StatusNotFound)),
		// sonatype/nexus-public#1011
		on(tagList, brokenLinks),
		// The status of the referrers API is inferred.
		on(referrers, fail(http.StatusBadRequest)),
	}}
}
