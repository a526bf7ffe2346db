package cluster

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"pier/internal/model"
	"pier/internal/peerrpc"
)

// Nodes of version 0.6.0 lack the RPCs "measure", "dial-back", "trial" and "padding". They request the same work with
// options of the "status" RPC. This file sends and serves that form, and can go once 0.6 is no longer the previous
// minor release.

// oldPaddingChunk is the padding of one request. It travels in the URL, so it must fit into http.DefaultMaxHeaderBytes.
const oldPaddingChunk = 512 << 10

// oldRequest has one field for each of the missing RPCs.
type oldRequest struct {
	Measure  bool   `json:",omitempty"`
	DialBack string `json:",omitempty"`
	Trial    *trial `json:",omitempty"`
	Padding  string `json:",omitempty"`
}

// oldResponse is a report with the outcome of an oldRequest.
type oldResponse struct {
	report
	TrialFailed bool  `json:",omitempty"`
	DialedBack  *bool `json:",omitempty"`
}

// isUnknownCall reports whether an RPC has failed because the other node doesn't have it.
func isUnknownCall(err error) bool {
	refusal, ok := errors.AsType[*peerrpc.StatusError](err)
	return ok && refusal.Code == http.StatusNotFound
}

func (n *node) serveOldRequest(ctx context.Context, from model.NodeID, request oldRequest) oldResponse {
	if request.Measure {
		return oldResponse{report: n.measuredReport(ctx)}
	}

	response := oldResponse{report: n.ownReport()}
	if request.DialBack != "" {
		response.DialedBack = new(n.answersAt(ctx, from, request.DialBack))
	}
	if request.Trial != nil {
		response.TrialFailed = !n.runTrial(ctx, *request.Trial)
	}

	return response
}

func askOldNodeToMeasure(ctx context.Context, call callFunc) (report, error) {
	var r report
	err := call(ctx, "status", oldRequest{Measure: true}, &r)
	return r, err
}

func (p *peers) askOldNodeToDialBack(ctx context.Context, id model.NodeID, address string) (bool, error) {
	var response oldResponse
	err := p.call(ctx, id, "status", oldRequest{DialBack: address}, &response)
	return response.DialedBack != nil && *response.DialedBack, err
}

func (p *peers) oldNodePasses(ctx context.Context, id model.NodeID, t trial) bool {
	var response oldResponse
	err := p.callDedicated(ctx, id, "status", oldRequest{Trial: &t}, &response)
	return err == nil && !response.TrialFailed
}

func (p *peers) sendPaddingToOldNode(ctx context.Context, id model.NodeID, bytes int) error {
	for ; bytes > 0; bytes -= oldPaddingChunk {
		request := oldRequest{Padding: strings.Repeat("x", min(bytes, oldPaddingChunk))}
		if err := p.callDedicated(ctx, id, "status", request, nil); err != nil {
			return err
		}
	}

	return nil
}
