package admin

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images/webhook"
)

// deliveriesTimeout is how long a listing waits for the deliveries of other nodes.
const deliveriesTimeout = 2 * time.Second

func (ws webhooks) ownDeliveries(r *http.Request) (webhook.Recent, error) {
	return ws.all.Sender.Recent(r.URL.Query().Get("epoch")), nil
}

// deliveries merges the recent deliveries of all nodes, because any of them may have been the leader.
func (ws webhooks) deliveries(
	ctx context.Context, s *httpguard.Session, in client.WebhookName,
) (client.WebhookDeliveries, error) {
	hook, err := ws.actOn(ctx, s, in.Name)
	if err != nil {
		return client.WebhookDeliveries{}, err
	}

	nodes, err := ws.state.Nodes()
	if err != nil {
		return client.WebhookDeliveries{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, deliveriesTimeout)
	defer cancel()

	path := "/deliveries?epoch=" + url.QueryEscape(hook.Epoch)
	byNode, unanswered := getFromPeers[webhook.Recent](ctx, ws.node, nodes, path)
	byNode[ws.node.ID] = ws.all.Sender.Recent(hook.Epoch)

	list := client.WebhookDeliveries{Deliveries: []client.WebhookDelivery{}, MissingNodes: unanswered}
	for _, recent := range byNode {
		list.Deliveries = append(list.Deliveries, convertAll(recent.Deliveries, describeDelivery)...)
		if recent.Since.After(list.Since) {
			list.Since = recent.Since
		}
	}

	slices.SortFunc(list.Deliveries, func(a, b client.WebhookDelivery) int {
		return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.Sequence, a.Sequence))
	})

	if len(list.Deliveries) >= webhook.MaxDeliveries {
		list.Deliveries = list.Deliveries[:webhook.MaxDeliveries]
		if oldest := list.Deliveries[webhook.MaxDeliveries-1]; oldest.Time.After(list.Since) {
			list.Since = oldest.Time
		}
	}
	return list, nil
}

func describeDelivery(d webhook.Delivery) client.WebhookDelivery {
	return client.WebhookDelivery{
		Time:         d.Time,
		Sequence:     d.Sequence,
		Type:         d.Type,
		Subject:      d.Subject,
		Status:       d.Status,
		Failure:      d.Failure,
		Milliseconds: d.Took.Milliseconds(),
	}
}
