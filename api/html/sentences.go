package html

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// predicate is the part of a sentence of Activity that follows its subject.
//
// The English object and the Korean text have the same alternatives, separated by |. The first one that the event has
// all values for is used: the log has no target for a call that was refused before its request was read. The values are
// `repository`, `image` (tags or a digest), `tags`, `digest`, `node`, `action`, and the words `1` to `3` of the target.
// The Korean ends with the stem of a verb in 하다.
type predicate struct{ verb, past, object, korean string }

// predicates are by the action in the audit log, or by the path of an admin call. A word after the path selects the
// events with that word at the end of their target. The keys without a method or a path are for refused requests.
var predicates = map[string]predicate{
	"PUT manifest":     {"push", "pushed", "`image`", "`image` 이미지를 push"},
	"DELETE manifest":  {"delete", "deleted", "`image`", "`image` 이미지를 삭제"},
	"DELETE retention": {"delete", "deleted", "`image`", "`image` 태그를 삭제"},
	"DELETE blob": {
		"delete", "deleted", "a layer of `repository`",
		"`repository` 저장소의 레이어를 삭제",
	},
	"GET manifest":  {"pull", "pulled", "`image`", "`image` 이미지를 pull"},
	"HEAD manifest": {"look", "looked", "up `image`", "`image` 이미지를 조회"},
	"GET blob":      {"pull", "pulled", "a layer of `repository`", "`repository` 저장소의 레이어를 pull"},
	"HEAD blob": {
		"look", "looked", "up a layer of `repository`",
		"`repository` 저장소의 레이어를 조회",
	},
	"GET catalog": {"list", "listed", "the repositories", "저장소 목록을 조회"},
	"GET metrics": {"read", "read", "the metrics", "메트릭을 조회"},
	"GET ui":      {"open", "opened", "a page", "페이지를 조회"},
	"POST ui":     {"send", "sent", "a form", "양식을 제출"},

	"login":  {"log", "logged", "in as `1`|in", "`1` 계정으로 로그인|로그인"},
	"push":   {"push", "pushed", "to `repository`", "`repository` 저장소에 push"},
	"pull":   {"pull", "pulled", "from `repository`", "`repository` 저장소에서 pull"},
	"delete": {"delete", "deleted", "images in `repository`", "`repository` 저장소의 이미지를 삭제"},
	"other":  {"call", "called", "`action`", "`action` API를 호출"},

	"/tag/set": {
		"point", "pointed", "`tags` at `digest`|a tag of `repository` at an image",
		"`tags` 태그를 `digest` 이미지로 지정|`repository` 저장소의 태그를 지정",
	},
	"/tag/set untagged": {"restore", "restored", "`image`", "`image` 이미지를 복원"},
	"/images/delete": {
		"delete", "deleted", "`image`|images in `repository`",
		"`image` 이미지를 삭제|`repository` 저장소의 이미지를 삭제",
	},
	"/images/purge": {
		"purge", "purged", "`image`|an image of `repository`",
		"`image` 이미지를 영구 삭제|`repository` 저장소의 이미지를 영구 삭제",
	},
	"/repository/delete": {
		"delete", "deleted", "the repository `repository`",
		"`repository` 저장소를 삭제",
	},
	"/repository/rename": {
		"rename", "renamed", "`1` to `2`|the repository `repository`",
		"`1` 저장소의 이름을 `2`(으)로 변경|`repository` 저장소의 이름을 변경",
	},
	"/repository/restore": {
		"restore", "restored", "`1` as `2`|the repository `repository`",
		"`1` 저장소를 `2` 이름으로 복원|`repository` 저장소를 복원",
	},
	"/collection/now": {
		"remove", "removed", "the unused images of `repository`|all unused images",
		"`repository` 저장소의 쓰지 않는 이미지를 제거|쓰지 않는 이미지를 모두 제거",
	},
	"/collection/now trash": {
		"empty", "emptied", "the trash of `repository`|the trash",
		"`repository` 저장소의 휴지통 내용을 영구 삭제|휴지통 내용을 영구 삭제",
	},
	"/policy/set": {"change", "changed", "the policy of `1`|a policy", "`1` 정책을 변경|정책을 변경"},
	"/policy/remove": {
		"remove", "removed", "the policy of `1`|a policy",
		"`1` 정책을 제거|정책을 제거",
	},
	"/policy/test": {"test", "tested", "a policy for `1`|a policy", "`1` 정책을 시험|정책을 시험"},

	"/in-use/set": {
		"report", "reported", "the images in use in `1`|images in use",
		"`1`에서 사용 중인 이미지를 보고|사용 중인 이미지를 보고",
	},
	"/in-use/remove": {
		"remove", "removed", "the list of images in use in `1`|a list of images in use",
		"`1`의 사용 중 이미지 목록을 제거|사용 중 이미지 목록을 제거",
	},
	"/signer/add": {"add", "added", "the signer `1`|a signer", "`1` 서명자를 추가|서명자를 추가"},
	"/signer/set": {
		"replace", "replaced", "the keys of the signer `1`|the keys of a signer",
		"`1` 서명자의 키를 교체|서명자의 키를 교체",
	},
	"/signer/remove": {"remove", "removed", "the signer `1`|a signer", "`1` 서명자를 제거|서명자를 제거"},
	"/upstream/add": {
		"add", "added", "the upstream `1`|an upstream",
		"`1` 업스트림을 추가|업스트림을 추가",
	},
	"/upstream/set": {
		"change", "changed", "the upstream `1`|an upstream",
		"`1` 업스트림을 변경|업스트림을 변경",
	},
	"/upstream/plan": {
		"try", "tried", "settings for the upstream `1`|settings for an upstream",
		"`1` 업스트림의 설정을 시험|업스트림의 설정을 시험",
	},
	"/webhook/add": {
		"add", "added", "the webhook `1`|a webhook",
		"`1` 웹훅을 추가|웹훅을 추가",
	},
	"/webhook/set": {
		"change", "changed", "the webhook `1`|a webhook",
		"`1` 웹훅을 변경|웹훅을 변경",
	},
	"/webhook/test": {
		"test", "tested", "the webhook `1`|a webhook",
		"`1` 웹훅을 시험|웹훅을 시험",
	},
	"/webhook/replay": {
		"replay", "replayed", "the webhook `1`|a webhook",
		"`1` 웹훅을 재전송|웹훅을 재전송",
	},
	"/webhook/pause": {
		"pause", "paused", "the webhook `1`|a webhook",
		"`1` 웹훅을 일시 중지|웹훅을 일시 중지",
	},
	"/webhook/resume": {
		"resume", "resumed", "the webhook `1`|a webhook",
		"`1` 웹훅을 재개|웹훅을 재개",
	},
	"/webhook/remove": {
		"remove", "removed", "the webhook `1`|a webhook",
		"`1` 웹훅을 제거|웹훅을 제거",
	},

	"/upstream/test": {
		"test", "tested", "the upstream `1`|an upstream",
		"`1` 업스트림을 시험|업스트림을 시험",
	},
	"/upstream/sync": {
		"start", "started", "a copy from the upstream `1`|a copy from an upstream",
		"`1` 업스트림의 복사를 시작|업스트림의 복사를 시작",
	},
	"/upstream/accept": {
		"accept", "accepted", "the waiting move of `1`|a waiting move",
		"`1` 태그의 대기 중인 이동을 승인|대기 중인 이동을 승인",
	},
	"/upstream/remove": {
		"remove", "removed", "the upstream `1`|an upstream",
		"`1` 업스트림을 제거|업스트림을 제거",
	},

	"/access/grant": {
		"grant", "granted", "`1` the right `2` on `3`|a right",
		"`1`에게 `3`에 대한 `2` 권한을 부여|권한을 부여",
	},
	"/access/revoke": {
		"revoke", "revoked", "the right `2` on `3` from `1`|a right",
		"`1`의 `3`에 대한 `2` 권한을 회수|권한을 회수",
	},
	"/access/enable":    {"turn", "turned", "access control on", "접근 제어를 활성화"},
	"/access/disable":   {"turn", "turned", "access control off", "접근 제어를 비활성화"},
	"/access/user/add":  {"add", "added", "the user `1`|a user", "`1` 사용자를 추가|사용자를 추가"},
	"/access/robot/add": {"add", "added", "the robot `1`|a robot", "`1` 로봇을 추가|로봇을 추가"},
	"/access/robot/rotate": {
		"replace", "replaced", "the secret of the robot `1`|a robot's secret",
		"`1` 로봇의 비밀키를 교체|로봇의 비밀키를 교체",
	},
	"/access/change": {
		"change", "changed", "the account `1`|an account",
		"`1` 계정을 변경|계정을 변경",
	},
	"/access/change password": {
		"change", "changed", "the password of `1`",
		"`1` 계정의 비밀번호를 변경",
	},
	"/access/change disabled=true": {
		"disable", "disabled", "the account `1`",
		"`1` 계정의 사용을 중지",
	},
	"/access/change disabled=false": {
		"enable", "enabled", "the account `1`",
		"`1` 계정의 사용을 재개",
	},
	"/access/change unbound": {
		"unbind", "unbound", "`1` from its account at the provider",
		"`1` 사용자와 인증 제공자 계정의 연결을 해제",
	},
	"/access/change groups=": {"change", "changed", "the groups of `1`", "`1` 계정의 그룹을 변경"},
	"/access/change expires=": {
		"change", "changed", "the lifetime of the robot `1`",
		"`1` 로봇의 유효 기간을 변경",
	},
	"/access/remove": {
		"remove", "removed", "the account `1`|an account",
		"`1` 계정을 제거|계정을 제거",
	},
	"/access/provider/add": {
		"add", "added", "the provider `1`|a provider",
		"`1` 인증 제공자를 추가|인증 제공자를 추가",
	},
	"/access/provider/remove": {
		"remove", "removed", "the provider `1`|a provider",
		"`1` 인증 제공자를 제거|인증 제공자를 제거",
	},
	"/access/provider/test": {
		"test", "tested", "the provider `1`|a provider",
		"`1` 인증 제공자를 시험|인증 제공자를 시험",
	},
	"/access/trust/add": {
		"add", "added", "the trust rule `1`|a trust rule",
		"`1` 신뢰 규칙을 추가|신뢰 규칙을 추가",
	},
	"/access/trust/remove": {
		"remove", "removed", "the trust rule `1`|a trust rule",
		"`1` 신뢰 규칙을 제거|신뢰 규칙을 제거",
	},
	"/access/trust/test": {
		"test", "tested", "a token against the trust rules",
		"토큰을 신뢰 규칙으로 시험",
	},
	"/access/token/revoke": {
		"revoke", "revoked", "the personal token `1`|a personal token",
		"`1` 개인 토큰을 폐기|개인 토큰을 폐기",
	},
	"/account/token/revoke": {
		"revoke", "revoked", "the personal token `1`|a personal token",
		"`1` 개인 토큰을 폐기|개인 토큰을 폐기",
	},
	"/account/token/add": {
		"make", "made", "the personal token `1`|a personal token",
		"`1` 개인 토큰을 생성|개인 토큰을 생성",
	},
	"/account/password": {"choose", "chose", "a new password", "자신의 비밀번호를 변경"},

	"/cluster/invite": {"invite", "invited", "a node", "노드를 초대"},
	"/cluster/invite/revoke": {
		"revoke", "revoked", "the invite `1`|an invite",
		"`1` 초대를 취소|초대를 취소",
	},
	"/cluster/join": {"add", "added", "the node `node` to a cluster", "`node` 노드를 클러스터에 추가"},
	"/cluster/leave": {
		"take", "took", "the node `node` out of the cluster",
		"`node` 노드를 클러스터에서 제외",
	},
	"/cluster/remove":    {"remove", "removed", "the node `1`|a node", "`1` 노드를 제거|노드를 제거"},
	"/cluster/drain":     {"drain", "drained", "the node `1`|a node", "`1` 노드를 drain|노드를 drain"},
	"/cluster/drain end": {"stop", "stopped", "draining the node `1`", "`1` 노드의 drain을 중단"},
	"/cluster/set": {
		"change", "changed", "the replication settings to `1`|the replication settings",
		"복제 설정을 `1` 값으로 변경|복제 설정을 변경",
	},
	"/cluster/transfer": {
		"make", "made", "`1` the leader|another node the leader",
		"`1` 노드를 리더로 지정|다른 노드를 리더로 지정",
	},
	"/cluster/secret/rotate": {
		"begin", "began", "to replace the cluster's secret",
		"클러스터 비밀키 교체를 시작",
	},
	"/cluster/secret/drop": {
		"drop", "dropped", "the cluster's previous secrets",
		"이전 클러스터 비밀키를 폐기",
	},
	"/acme/renew": {"renew", "renewed", "the certificates", "인증서를 갱신"},
	"/scrub/now":  {"start", "started", "a check of all layers", "모든 레이어의 검사를 시작"},
	"/backup/hold": {
		"change", "changed", "the hold on images for a backup",
		"백업을 위한 이미지 보존 설정을 변경",
	},
	"/backup/finish":           {"finish", "finished", "a backup", "백업을 완료"},
	"GET /api/v1/backup/state": {"copy", "copied", "the cluster's state", "클러스터의 상태를 복사"},
}

// predicate returns the predicate of an event, and the words of its target that the key doesn't cover.
func (e Event) predicate() (predicate, []string) {
	words := strings.Fields(e.Target)
	method, object, _ := strings.Cut(e.Action, " ")
	key := strings.TrimPrefix(e.Action, "POST /api/v1")
	_, end, _ := strings.Cut(e.Target, " ")
	name, _, _ := strings.Cut(end, "=")
	switch {
	case e.Status == http.StatusUnauthorized:
		key = "login"
	case key == "/tag/set" && e.Digest != "" && len(e.Tags) == 0:
		key += " untagged"
	case end != "" && predicates[key+" "+end].verb != "":
		key, words = key+" "+end, words[:max(len(words)-1, 0)]
	case len(words) == 2 && predicates[key+" "+name+"="].verb != "":
		key += " " + name + "="
	case !e.Refused() || strings.HasPrefix(object, "/") || object == "ui" || e.Repository == "":
	case method == http.MethodGet || method == http.MethodHead:
		key = "pull"
	case method == http.MethodDelete && object != "upload":
		key = "delete"
	default:
		key = "push"
	}
	return predicates[key], words
}

// sentence returns what happened, as texts that alternate with the names of values. A word of the target comes as
// "=WORD". Words of the target that the sentence doesn't use follow as "+WORDS".
func (e Event) sentence(language string) []string {
	p, words := e.predicate()
	has := map[string]bool{
		"repository": e.Repository != "", "tags": len(e.Tags) > 0, "digest": e.Digest != "", "node": true, "action": true,
		"image": len(e.Tags) > 0 || e.Digest != "", "1": len(words) > 0, "2": len(words) > 1, "3": len(words) > 2,
	}
	choice := slices.IndexFunc(strings.Split(p.object, "|"), func(object string) bool {
		for i, name := range strings.Split(object, "`") {
			if i%2 == 1 && !has[name] {
				return false
			}
		}
		return object != ""
	})
	if choice < 0 {
		p, choice = predicates["other"], 0
	}
	parts, used := strings.Split(e.conjugate(language, p, choice), "`"), 0
	for i := 1; i < len(parts); i += 2 {
		if n, err := strconv.Atoi(parts[i]); err == nil {
			parts[i], used = "="+words[n-1], max(used, n)
		}
	}
	if used == 0 && has["1"] && words[0] == e.Repository {
		used = 1
	}
	if rest := strings.Trim(strings.Join(words[used:], " "), "()"); rest != "" {
		parts = append(parts, "+"+rest)
	}
	return parts
}

// conjugate returns a whole sentence with one alternative of a predicate.
func (e Event) conjugate(language string, p predicate, choice int) string {
	subject, korean := "`who`", "`who` 님이"
	switch {
	case e.Action == "DELETE retention":
		subject, korean = "A retention policy", "보존 정책이"
	case e.Who == e.Address:
		korean = "`who` 주소의 클라이언트가"
	}
	object, stem := strings.Split(p.object, "|")[choice], strings.Split(p.korean, "|")[choice]
	switch {
	case language == "ko" && e.Refused():
		return korean + " " + stem + "하지 못했습니다"
	case language == "ko":
		return korean + " " + stem + "했습니다"
	case e.Refused():
		return subject + " could not " + p.verb + " " + object
	}
	return subject + " " + p.past + " " + object
}
