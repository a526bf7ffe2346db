package admin

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
)

func TestEachRuleHasARowAndAStoredField(t *testing.T) {
	notRules := []string{"pattern", "namespace", "retention", "unset"}

	var declared []string
	for _, field := range client.FieldsOf(reflect.TypeFor[client.Policy]()) {
		if !field.Output && !slices.Contains(notRules, field.Name) {
			declared = append(declared, strings.ReplaceAll(field.Name, "_", "-"))
		}
	}
	if !slices.Equal(declared, client.RuleNames) {
		t.Errorf("client.Policy declares the rules %v, but its Fields are %v", declared, client.RuleNames)
	}

	stored := slices.Sorted(maps.Keys(new(fsm.Policy).Fields()))
	if want := slices.Sorted(slices.Values(declared)); !slices.Equal(stored, want) {
		t.Errorf("the Fields of fsm.Policy are %v, want %v", stored, want)
	}
}

func TestEachRuleIsStoredInItsOwnField(t *testing.T) {
	examples := map[reflect.Kind]any{
		reflect.String: "3d", reflect.Slice: []string{"v*"}, reflect.Bool: true, reflect.Int: 3, reflect.Int64: int64(3),
	}

	for _, name := range client.RuleNames {
		policy := client.Policy{Pattern: "a"}
		value := reflect.ValueOf(policy.Field(name).Value).Elem()
		value.Set(reflect.ValueOf(examples[value.Kind()]))

		put, err := policyCommand(policy, nil)
		if err != nil || !put.Policy.Sets(name) {
			t.Errorf("the command for %s stores %+v, %v, want that rule", name, put.Policy, err)
		}

		got := client.RulesOf(clientPolicy(fsm.PolicyUse{Policy: put.Policy}))
		if want := client.RulesOf(policy); len(got) != 1 || !reflect.DeepEqual(got, want) {
			t.Errorf("after storing %s, the rules are %v, want only %v", name, got, want)
		}
	}
}
