package clientcheck

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"syscall"

	"pier/api/client"
)

const askTheNodes = "run `pier doctor` on a node, and read the nodes' logs"

// explainedError is a failure whose likely cause the step itself knows.
type explainedError struct {
	error
	cause string
}

func (e explainedError) Unwrap() error { return e.error }

func explain(err error, cause string) error { return explainedError{err, cause} }

// refusalOf returns the response behind an error, or the zero value if there was none.
func refusalOf(err error) client.Error {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return *refusal
	}
	return client.Error{}
}

// likelyCause says what is probably wrong if a step has failed with err, and what to do about it.
func (c *checker) likelyCause(step string, err error) string {
	if explained, ok := errors.AsType[explainedError](err); ok {
		return explained.cause
	}

	failure, ok := errors.AsType[*requestError](err)
	if !ok {
		return "the response isn't that of a registry; check the address and the proxy"
	}

	refusal := refusalOf(err)
	switch {
	case !c.isOwn(failure.target):
		return causeOfOtherAddress(step, originOf(failure.target))
	case refusal.Status == 0:
		return causeOfBrokenConnection(step, failure)
	case refusal.IsForeign:
		return causeOfProxyResponse(failure.method, refusal.Status)
	default:
		return c.causeOfRefusal(step, refusal)
	}
}

func causeOfOtherAddress(step, origin string) string {
	switch step {
	case "pull":
		return "downloads are redirected to " + origin + "; clients must be able to reach and trust that server, " +
			"which is usually the bucket"
	case "upload", "cancel":
		return "a proxy rewrites the upload's Location to " + origin + "; make it pass that header on unchanged"
	default:
		return "a proxy redirects clients to " + origin + "; check its rules, or use that address"
	}
}

func causeOfBrokenConnection(step string, failure *requestError) string {
	if refused, ok := errors.AsType[*tls.CertificateVerificationError](failure); ok {
		return causeOfRefusedCertificate(refused)
	}

	_, isUnknownName := errors.AsType[*net.DNSError](failure)
	switch {
	case isUnknownName:
		return "this machine can't resolve the registry's name; check the name and its DNS record"
	case errors.Is(failure, http.ErrSchemeMismatch):
		return "the port doesn't use TLS; check the port, or write http:// if that is intended"
	case errors.Is(failure, syscall.ECONNREFUSED):
		return "the proxy or the node is down, or a firewall rejects the port"
	case !failure.isConnected:
		return "a firewall blocks the port, the machine is down, or its TLS settings are wrong"
	case failure.method == http.MethodPatch:
		return "a proxy or a firewall cuts off or stalls large uploads; check its limits and timeouts, and the MTU"
	case step == "pull":
		return "a proxy or a firewall cuts off or stalls downloads; check its limits and timeouts, and the MTU"
	default:
		return "the proxy or the node accepts connections, but doesn't respond; " + askTheNodes
	}
}

func causeOfRefusedCertificate(err error) string {
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return "the certificate is for another name; issue one that includes the registry's name"
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "the server doesn't send its intermediate CA, or this machine doesn't trust the root CA; " +
			"`pier setup` installs Pier's own CA, whereas `pier auth login --ca` doesn't help other clients"
	}
	return "the certificate has expired or isn't valid for a server, or this machine's clock is wrong"
}

// causeOfProxyResponse explains a response that isn't in the registry's format.
func causeOfProxyResponse(method string, status int) string {
	switch {
	case status == http.StatusRequestEntityTooLarge:
		return "a proxy limits the size of requests; remove that limit, as with client_max_body_size 0 in nginx"
	case method == http.MethodDelete && status < http.StatusInternalServerError:
		return "a proxy refuses DELETE requests; allow them below /v2/, because the check has to cancel its upload"
	case status >= http.StatusInternalServerError && method == http.MethodPatch:
		return "something between the proxy and the nodes cuts off uploads, or the proxy can't buffer them"
	case status >= http.StatusInternalServerError:
		return "the proxy reaches no working node; check its log, and " + askTheNodes
	case status/100 == 3:
		return "a proxy redirects the request; make it pass all paths on to the nodes"
	case status == http.StatusNotFound:
		return "another server has responded; check the address, and that the proxy passes all paths on to the nodes"
	default:
		return "a proxy or a web application firewall refuses " + method + " requests; allow them for /v2/ and /token"
	}
}

// causeOfRefusal explains an error response in the registry's format.
func (c *checker) causeOfRefusal(step string, refusal client.Error) string {
	isDenied := refusal.Status == http.StatusUnauthorized || refusal.Status == http.StatusForbidden

	switch {
	case refusal.NoQuorum:
		return "the cluster has no quorum; start the nodes that are down, or check the network between them; " +
			"until then, `pier cluster serve-stale` lets a node serve pulls"
	case refusal.Status == http.StatusUpgradeRequired:
		return "the nodes don't see HTTPS; a proxy must send X-Forwarded-Proto, and be listed in trusted-proxies"
	case refusal.Rule == "signers":
		return "a policy requires a signature; sign the image, or choose a signed one"
	case isDenied:
		return c.causeOfDenial(step, refusal.Status)
	case refusal.Status == http.StatusNotFound && step == "pull":
		return "the registry lacks the image or a part of it; check its name, or push it again"
	case refusal.Status == http.StatusTooManyRequests:
		return "this address or account sends too many requests; behind a proxy, check trusted-proxies"
	case step == "upload" && refusal.Code != "UNAVAILABLE" && refusal.Status < http.StatusInternalServerError:
		return "the upload doesn't reach the node intact; check the proxy's limits and timeouts"
	default:
		return "the registry itself fails, or the proxy can't reach it; " + askTheNodes
	}
}

func (c *checker) causeOfDenial(step string, status int) string {
	switch {
	case step == "connect":
		return "the registry doesn't accept this host name or this client; see the message"
	case step == "login" && c.hasCredentials():
		return "the credentials are wrong, expired or revoked; run `pier auth login`, or renew PIER_TOKEN"
	case !c.hasCredentials():
		return "the registry needs an account for this; run `pier auth login`, or set PIER_TOKEN"
	case status == http.StatusUnauthorized:
		return dropsAuthorization + ", and also the query of each request"
	case step == "pull":
		return "the account lacks the pull permission, or a rule blocks the image; see the message"
	default:
		return "the account may push, so a proxy or a rule refuses the request; check the proxy first"
	}
}
