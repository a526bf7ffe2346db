package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const failoverRow = "  %-16s %8s %8s %8s %10s  %s\n"

// verdict is the result of a transfer. Those in capitals miss a goal.
type verdict string

const (
	verdictOK verdict = "ok"
	// verdictGaveUp is a failure that no response of Pier could have prevented; see gaveUp.
	verdictGaveUp verdict = "failed without asking again"
	// verdictReported is a failure or a delay under a fault for which Pier promises nothing.
	verdictReported verdict = "failed or slow, as it may"
	verdictFailed   verdict = "FAILED"
	verdictSlow     verdict = "TOO SLOW"
	// verdictMissed means that the transfer proves nothing, usually because the machine is too busy.
	verdictMissed verdict = "ENDED BEFORE THE FAULT"
)

// failoverReport prints the transfers, and counts their verdicts.
type failoverReport struct {
	// baseline has the fastest undisturbed transfer of the current table, by the name of its job.
	baseline map[string]*transfer
	verdicts map[verdict]int
	flaps    int
}

// setBaseline records the undisturbed transfers, and returns an error if one of them has failed.
func (r *failoverReport) setBaseline(transfers []*transfer) error {
	r.baseline = map[string]*transfer{}
	for _, t := range transfers {
		if t.err != nil {
			return fmt.Errorf("%s: %w", t.name(), t.err)
		}
		if fastest := r.baseline[t.name()]; fastest == nil || t.elapsed < fastest.elapsed {
			r.baseline[t.name()] = t
		}
	}

	for _, name := range slices.Sorted(maps.Keys(r.baseline)) {
		fmt.Printf("  %-16s %8s\n", name, seconds(r.baseline[name].elapsed))
	}
	return nil
}

// add prints a row for each transfer, and then the requests of those that failed or were too slow.
func (r *failoverReport) add(transfers []*transfer, trial *failoverTrial) {
	// A node that still runs has no excuse for breaking a connection.
	deadIP := ""
	if trial.fault.endsNode {
		deadIP = trial.sickIP
	}

	fmt.Printf("  the fault struck %s at %s\n", trial.sickIP, transfers[0].faultTime.Format("15:04:05.000"))
	fmt.Printf(failoverRow, "client", "fault at", "took", "added", "resending", "result")

	var details strings.Builder
	for _, t := range transfers {
		baseline := r.baseline[t.name()]
		added := max(0, t.elapsed-baseline.elapsed)
		resending := time.Duration(max(0, t.bytes-baseline.bytes)) * time.Second / linkSpeed

		result := t.judge(deadIP, added-resending > trial.goal)
		if trial.fault.isOnlyReported && (result == verdictFailed || result == verdictSlow) {
			result = verdictReported
		}
		r.verdicts[result]++

		moment := "earlier"
		if !t.faultTime.IsZero() {
			moment = fmt.Sprintf("%.0f%%", 100*t.progressAtFault)
		}

		if t.err != nil {
			fmt.Printf(failoverRow, t.name(), moment, seconds(t.elapsed), "-", "-", result)
			fmt.Fprintf(&details, "\n  %s: %v\n%s", t.name(), t.err, formatRequests(t.requests))
			continue
		}

		fmt.Printf(failoverRow, t.name(), moment, seconds(t.elapsed), seconds(added), seconds(resending), result)
		if result == verdictSlow {
			fmt.Fprintf(&details, "\n  %s took %s:\n%s", t.name(), seconds(t.elapsed), formatRequests(t.requests))
		}
	}
	fmt.Print(details.String())
}

func (t *transfer) judge(deadIP string, isSlow bool) verdict {
	hung := errors.Is(t.err, context.DeadlineExceeded)

	switch {
	case t.err != nil && !hung && t.gaveUp(deadIP):
		return verdictGaveUp
	case t.err != nil:
		return verdictFailed
	case !t.faultTime.IsZero() && !t.wasStruck:
		return verdictMissed
	case isSlow:
		return verdictSlow
	default:
		return verdictOK
	}
}

// addFlaps prints and counts the times that HAProxy marked a healthy node as down in one of its backends.
func (r *failoverReport) addFlaps(log []string, sickIP string) {
	sickServer := serverAt(sickIP)

	for _, line := range log {
		if strings.Contains(line, " is DOWN") && !strings.Contains(line, "/"+sickServer+" is DOWN") {
			fmt.Printf("  a healthy node: %s", line)
			r.flaps++
		}
	}
}

// serverAt returns the name of a node in the manual's HAProxy configuration.
func serverAt(ip string) string {
	return map[string]string{"10.99.0.11": "a", "10.99.0.12": "b", "10.99.0.13": "c"}[ip]
}

// summarize prints the totals, and returns the number of transfers that missed a goal.
func (r *failoverReport) summarize() int {
	fmt.Println()
	for _, v := range slices.Sorted(maps.Keys(r.verdicts)) {
		fmt.Printf("%4d × %s\n", r.verdicts[v], v)
	}
	fmt.Printf("%4d × HAProxy marked a healthy node as down\n", r.flaps)

	return r.verdicts[verdictFailed] + r.verdicts[verdictSlow] + r.verdicts[verdictMissed]
}

// balancerLines returns what the balancer has logged so far.
func (c *cluster) balancerLines() []string {
	log, err := os.ReadFile(filepath.Join(c.dir, balancerLog))
	if err != nil {
		report("read the balancer's log: %v", err)
	}
	return slices.Collect(strings.Lines(string(log)))
}

// requestsFrom returns a line for each request of one client, without its address and ID. If HAProxy has logged only
// the start of a request, the client got no response, and the line has question marks.
func requestsFrom(ip string, log []string) []string {
	pattern := regexp.MustCompile(regexp.QuoteMeta(ip) + ` #(\S+) (.*?)>?\n`)

	var requests []string
	positions := map[string]int{}
	for _, line := range log {
		match := pattern.FindStringSubmatch(line)
		if match == nil || strings.Contains(line, "<BADREQ>") {
			continue
		}

		id, request := match[1], match[2]+"\n"
		if i, hasStarted := positions[id]; hasStarted {
			requests[i] = request
			continue
		}

		positions[id] = len(requests)
		requests = append(requests, request)
	}
	return requests
}

// formatRequests indents the lines, and shortens their digests and upload IDs.
func formatRequests(requests []string) string {
	longID := regexp.MustCompile(`([\w-]{6})[\w.-]{12,}([\w-]{6})`)

	var text strings.Builder
	for _, line := range requests {
		text.WriteString("    " + longID.ReplaceAllString(line, "$1…$2"))
	}
	return text.String()
}

// gaveUp reports whether a transfer failed because it lost its connection to the dead node, and HAProxy's log shows
// that the client didn't repeat that request. If Pier has returned any error, the failure counts as Pier's,
// unless the client's own message names the broken request.
func (t *transfer) gaveUp(deadIP string) bool {
	const blobsPerImage = 7

	lostConnection := regexp.MustCompile(`EOF|broken pipe|connection reset|closed network connection|Gateway Time`)
	if deadIP == "" || !lostConnection.MatchString(t.err.Error()) {
		return false
	}

	uploads := 0
	attempts := map[string]int{}
	var broken, blamed []string
	pierRefused := false
	for _, line := range t.requests {
		var ignored, server, termination, method, path string
		var status int
		_, err := fmt.Sscan(line, &ignored, &ignored, &server, &status, &termination, &ignored, &ignored, &method, &path)
		if err != nil || status == http.StatusUnauthorized {
			continue
		}

		attempts[method+path]++
		if method == http.MethodPost && status == http.StatusAccepted {
			uploads++
		}

		// In HAProxy's termination states, C is an abort by the client, S is one by the server, s is the server's
		// timeout, and D is the end of a server that is down. The log doesn't say which node an upload has reached.
		mayBeDead := server == serverAt(deadIP) || server == "nodes"
		isCanceled := termination[0] == 'C'
		isBroken := termination == "??" || (strings.ContainsAny(termination[:1], "SsD") && mayBeDead)
		if isPierError(method, status) && !isCanceled && !isBroken {
			pierRefused = true
		}
		if isBroken {
			broken = append(broken, method+path)
		}
		if isBroken && strings.Contains(t.err.Error(), path) {
			blamed = append(blamed, method+path)
		}
	}
	if pierRefused {
		broken = blamed
	}

	wasSentOnce := func(request string) bool { return attempts[request] == 1 }
	return uploads <= blobsPerImage && slices.ContainsFunc(broken, wasSentOnce)
}

// isPierError reports whether a status is an error, other than an absent blob.
func isPierError(method string, status int) bool {
	isAbsent := method == http.MethodHead && status == http.StatusNotFound
	return status >= 400 && !isAbsent
}
