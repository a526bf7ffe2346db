package webhook

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"pier/images"
)

func TestDeliveryPositionsOfAllWebhooksFitInOneDocument(t *testing.T) {
	const large = 1 << 40
	now := time.Unix(1798279200, 123456789).UTC()
	text := strings.Repeat("<", maxExcerpt) // JSON needs six bytes for each of these characters.

	all := positions{}
	for i := range MaxWebhooks + images.MaxForAllTeams {
		all[fmt.Sprintf("%063d", i)] = Position{
			For: rand.Text(), After: large, Delivered: large, Skipped: large, Lost: large,
			DeliveredAt: now, FailsSince: now, NextTry: now, Failure: text, Rejection: text,
		}
	}

	if err := all.document().Check(); err != nil {
		t.Fatal(err)
	}
}
