package html

import (
	"cmp"
	"fmt"
)

// translate returns a text in a language. English texts are their own keys.
func translate(language, text string, values ...any) string {
	known := cmp.Or(korean[text], koreanReports[text], koreanWebhooks[text], koreanZones[text], koreanHistory[text])
	if language == "ko" && known != "" {
		text = known
	} else if language == "ko" {
		text = translateMessage(text)
	}
	if len(values) == 0 {
		return text
	}
	return fmt.Sprintf(text, values...)
}

// korean has the Korean of every text of the pages that the other tables lack.
var korean = map[string]string{
	"%d h ago":      "%d시간 전",
	"%d min ago":    "%d분 전",
	"%d days ago":   "%d일 전",
	"%d weeks ago":  "%d주 전",
	"%d months ago": "%d개월 전",
	"%d years ago":  "%d년 전",
	"just now":      "방금",
	"never":         "없음",

	"Signers":           "서명자",
	"Signed tags":       "서명 필수 태그",
	"Signatures":        "서명",
	"signed by %s":      "%s 서명",
	"unknown key":       "알 수 없는 키",
	"not checked yet":   "아직 확인하지 못함",
	"Keys":              "키",
	"Add signer":        "서명자 추가",
	"Public keys (PEM)": "공개 키(PEM)",
	"Names with spaces between them. An image needs a signature of each.": "" +
		"이름을 공백으로 구분합니다. 이미지에는 각 서명자의 서명이 필요합니다.",
	"Tags that may point only at signed images, such as v*.": "" +
		"서명된 이미지만 가리킬 수 있는 태그입니다. 예: v*",
	"%s of %s tags could not be pulled.": "" +
		"태그 %[2]s개 중 %[1]s개를 pull할 수 없게 됩니다.",
	"All tags have the signatures.": "" +
		"모든 태그에 필요한 서명이 있습니다.",
	"Tags that could not be pulled": "" +
		"pull할 수 없게 되는 태그",
	"A policy can demand signatures made with these keys.": "" +
		"정책이 서명을 요구할 수 있는 공개 키입니다.",
	"A signature of any of these keys counts.": "" +
		"이 키 중 어느 것으로 서명해도 인정됩니다.",
	"While access control is off, change signers on a node:": "" +
		"접근 제어가 꺼져 있는 동안에는 노드에서 서명자를 바꾸세요:",

	"In use":             "사용 중",
	"reported %s":        "%s 보고됨",
	"1 image is kept":    "보존되는 이미지 1개",
	"%s images are kept": "보존되는 이미지 %s개",
	"Policies keep the images that clusters and hosts have reported.": "" +
		"클러스터와 호스트가 보고한 이미지는 정책이 삭제하지 않습니다.",
	"Remove the list %s? Policies can then delete its images.": "" +
		"%s 목록을 제거할까요? 그러면 정책이 이 이미지를 삭제할 수 있습니다.",
	"1 image is missing here": "" +
		"이곳에 없는 이미지 1개",
	"%s images are missing here": "" +
		"이곳에 없는 이미지 %s개",

	"Skip to the content":  "본문으로 건너뛰기",
	"Pages":                "페이지",
	"Repositories":         "저장소",
	"Cluster":              "클러스터",
	"Account and settings": "계정과 설정",
	"Find a repository, or paste an image name": "저장소 찾기 또는 이미지 이름 붙여넣기",
	"Find, or paste an image name":              "찾기 또는 이미지 이름 붙여넣기",
	"Theme":                                     "테마",
	"Like the system":                           "시스템 설정",
	"Light":                                     "밝게",
	"Dark":                                      "어둡게",
	"Language":                                  "언어",
	"Keyboard shortcuts":                        "단축키",
	"Turn shortcuts on":                         "단축키 켜기",
	"Turn shortcuts off":                        "단축키 끄기",
	"Search":                                    "검색",
	"Next and previous row":                     "다음 줄, 이전 줄",
	"Copy the pull command":                     "pull 명령 복사",
	"This list":                                 "이 목록",
	"Log in":                                    "로그인",
	"Log in with %s":                            "%s(으)로 로그인",
	"Log out":                                   "로그아웃",
	"Answered by %s":                            "응답한 노드: %s",
	"This node can't reach a majority.":         "이 노드는 과반수의 노드에 연결할 수 없습니다.",
	"Pulls work. Pushes and changes wait. Tags may be older than on other nodes.": "pull은 됩니다. " +
		"push와 변경은 대기합니다. 태그가 다른 노드보다 오래되었을 수 있습니다.",

	"Copy":                      "복사",
	"Copied":                    "복사했습니다",
	"Copy %s":                   "복사: %s",
	"Pull with another program": "다른 프로그램으로 pull",
	"Name":                      "이름",
	"Newest tag":                "최신 태그",
	"Platforms":                 "플랫폼",
	"Tags":                      "태그",
	"Tag":                       "태그",
	"Size":                      "크기",
	"Last push":                 "마지막 push",
	"Last pull":                 "마지막 pull",
	"Previous":                  "이전",
	"Next":                      "다음",
	"Older":                     "이전 태그",

	"Results for":     "검색 결과:",
	"1 repository":    "저장소 1개",
	"%s repositories": "저장소 %s개",
	"1 tag":           "태그 1개",
	"%s tags":         "태그 %s개",
	"Nothing found.":  "찾은 것이 없습니다.",
	"Paste a whole image name, such as team/app:1.2, to open that image.": "team/app:1.2와 같은 전체 이미지 이름을 " +
		"붙여넣으면 그 이미지가 열립니다.",

	"Nothing has been pushed yet":             "아직 push한 이미지가 없습니다",
	"Any image will do.":                      "어떤 이미지든 됩니다.",
	"Get an image":                            "이미지 받기",
	"Tag it for this registry":                "이 레지스트리의 태그 붙이기",
	"Push it":                                 "push하기",
	"If Docker doesn't trust the certificate": "Docker가 인증서를 신뢰하지 않는 경우",
	"The image appears on this page as soon as it is pushed.": "push가 끝나면 이 페이지에 이미지가 나타납니다.",
	"No repositories": "저장소가 없습니다",
	"There is none that you may pull. An administrator can grant you the right.": "pull할 수 있는 저장소가 " +
		"없습니다. 관리자가 권한을 줄 수 있습니다.",

	"Filter tags":                  "태그 거르기",
	"Pushed":                       "push",
	"Digest":                       "다이제스트",
	"This repository has no tags.": "이 저장소에는 태그가 없습니다.",
	"Roll back":                    "되돌리기",
	"Trash":                        "휴지통",
	"Restore":                      "복원",
	"About":                        "정보",
	"History of %s":                "%s의 기록",
	"deleted":                      "삭제됨",
	"now":                          "현재",

	"also":              "다른 태그:",
	"pushed %s":         "%s push",
	"pushed %s by %s":   "%s %s push",
	"Layers":            "레이어",
	"No layers.":        "레이어가 없습니다.",
	"Configuration":     "설정",
	"Command":           "명령",
	"User":              "사용자",
	"Ports":             "포트",
	"Directory":         "디렉터리",
	"Volumes":           "볼륨",
	"1 variable":        "변수 1개",
	"%s variables":      "변수 %s개",
	"1 label":           "레이블 1개",
	"%s labels":         "레이블 %s개",
	"Attached":          "첨부",
	"Signature":         "서명",
	"SBOM":              "SBOM",
	"Attestation":       "증명",
	"Other":             "기타",
	"There are more.":   "더 있습니다.",
	"or %s if you have": "이 이미지가 있으면 %s:",
	"Same as before":    "이전과 같음",
	"New":               "새로움",
	"new":               "새로움",
	"Delete":            "삭제",
	"Delete tag":        "태그 삭제",
	"Delete the tag %s? Other tags of the image stay. You can restore it from the repository's trash.": "태그 %s를 " +
		"삭제할까요? 이미지의 다른 태그는 남습니다. 저장소의 휴지통에서 복원할 수 있습니다.",
	"Image": "이미지",
	"Built": "빌드",
	"Type":  "유형",

	"Pulls work. Pushes have stopped: %d of %d nodes don't answer. Start them to resume pushes.": "pull은 됩니다. push는 " +
		"멈췄습니다. 노드 %[2]d개 중 %[1]d개가 응답하지 않습니다. 계속하려면 그 노드를 시작하세요.",
	"Pulls work. Pushes have stopped: most disks are full. Delete images, or enlarge the disks.": "pull은 됩니다. push는 " +
		"멈췄습니다. 디스크가 대부분 가득 찼습니다. 이미지를 삭제하거나 디스크를 늘리세요.",
	"Pulls work. Pushes have stopped: too many nodes are down or can't write. The checks below name the cause.": "" +
		"pull은 됩니다. push는 멈췄습니다. 중지되었거나 쓸 수 없는 노드가 너무 많습니다. 원인은 아래 검사 결과에 있습니다.",
	"Pulls and pushes work. %d of %d nodes can fail before pushes stop.": "pull과 push가 됩니다. 노드 %[2]d개 중 " +
		"%[1]d개가 멈춰도 push할 수 있습니다.",
	"Pulls and pushes work. If one more node fails, pushes stop.": "pull과 push가 됩니다. 노드가 하나 더 멈추면 " +
		"push할 수 없습니다.",
	"Pulls and pushes work. The only node has the only copy of the images.": "pull과 push가 됩니다. 노드가 " +
		"하나뿐이라 이미지의 사본이 다른 곳에 없습니다.",
	"%s has %s to fetch.":                    "%s: 가져올 %s",
	"1 blob":                                 "blob 1개",
	"%s blobs":                               "blob %s개",
	"%d of %d nodes answer":                  "노드 %[2]d개 중 %[1]d개 응답",
	"Nodes":                                  "노드",
	"Node":                                   "노드",
	"State":                                  "상태",
	"Blobs":                                  "blob",
	"Free space":                             "남은 공간",
	"Address":                                "주소",
	"Started":                                "시작",
	"Version":                                "버전",
	"leader":                                 "리더",
	"this page":                              "이 페이지",
	"%s free":                                "%s 남음",
	"%s to fetch":                            "%s개 남음",
	"all":                                    "전체",
	"full":                                   "가득 참",
	"healthy":                                "정상",
	"no answer":                              "응답 없음",
	"behind":                                 "따라잡는 중",
	"disk fault":                             "디스크 장애",
	"draining":                               "비우는 중",
	"not voting":                             "투표 안 함",
	"%s does not vote:":                      "%s 노드가 투표하지 않습니다:",
	"left":                                   "나감",
	"Needs attention":                        "확인할 것",
	"warning":                                "경고",
	"problem":                                "문제",
	"Nothing.":                               "없습니다.",
	"1 check passed":                         "검사 1개 통과",
	"%s checks passed":                       "검사 %s개 통과",
	"Check all nodes":                        "모든 노드 검사",
	"Run this on a node to check all nodes:": "모든 노드를 검사하려면 노드에서 실행하세요:",

	"Use the same name and password as for `docker login`.": "`docker login`과 같은 이름과 비밀번호를 쓰세요.",
	"Password":                                  "비밀번호",
	"See what is public":                        "공개된 것 보기",
	"The connection is encrypted.":              "연결이 암호화되어 있습니다.",
	"The connection is not encrypted.":          "연결이 암호화되어 있지 않습니다.",
	"There is no such image":                    "그런 이미지가 없습니다",
	"It doesn't exist, or you may not pull it.": "없거나 pull할 수 없는 이미지입니다.",
	"That didn't work":                          "처리하지 못했습니다",
	"Back":                                      "돌아가기",
	"This page can't be shown":                  "이 페이지를 보여 줄 수 없습니다",
	"Request":                                   "요청",
	"Wrong name or password.":                   "이름이나 비밀번호가 틀렸습니다.",

	"Access":                     "접근 권한",
	"Add user":                   "사용자 추가",
	"Account":                    "계정",
	"Password and tokens":        "비밀번호와 토큰",
	"Everybody who is logged in": "로그인한 모든 사용자",
	"expired":                    "만료됨",
	"expired on %s":              "%s에 만료됨",
	"expires on %s":              "%s에 만료 예정",
	"until %s":                   "%s까지",
	"Unbind":                     "연결 해제",
	"Extend":                     "연장",
	"Personal tokens":            "개인 토큰",
	"Token %s":                   "토큰 %s",
	"read-only":                  "읽기 전용",
	"read and write":             "읽기와 쓰기",
	"Make token":                 "토큰 만들기",
	"Change password":            "비밀번호 변경",
	"Current password":           "현재 비밀번호",
	"Repeat the new password":    "새 비밀번호 확인",
	"Your password was changed.": "비밀번호를 변경했습니다.",
	"Open invites":               "사용되지 않은 초대",
	"Made by":                    "만든 사람",
	"Your other logins and your personal tokens will end.": "" +
		"다른 로그인과 개인 토큰은 모두 종료됩니다.",
	"The first account that logs in with this name becomes this user.": "" +
		"이 이름으로 처음 로그인하는 계정이 이 사용자가 됩니다.",
	"The next account that logs in as %s gets this user's grants.": "" +
		"다음에 %s 이름으로 로그인하는 계정이 이 사용자의 권한을 받습니다.",
	"Give programs a token in place of your password. It pulls, pushes and deletes as far as you may.": "" +
		"프로그램에는 비밀번호 대신 토큰을 주세요. 토큰은 내 권한 안에서만 pull, push, 삭제를 할 수 있습니다.",

	"Add robot":    "로봇 추가",
	"Groups":       "그룹",
	"Users":        "사용자",
	"Robots":       "로봇",
	"Public":       "공개",
	"Providers":    "인증 제공자",
	"Everybody":    "모든 사람",
	"Right":        "권한",
	"Repository":   "저장소",
	"Expires":      "만료",
	"in %s days":   "%s일 후",
	"Grants":       "부여된 권한",
	"Members":      "구성원",
	"you":          "나",
	"disabled":     "사용 중지됨",
	"none":         "없음",
	"None yet.":    "아직 없습니다.",
	"Grant":        "권한 부여",
	"Revoke":       "회수",
	"Save":         "저장",
	"Enable":       "사용 재개",
	"Disable":      "사용 중지",
	"Remove":       "제거",
	"Done":         "완료",
	"New secret":   "새 비밀키",
	"New password": "새 비밀번호",

	"a new one, shown once":                "새로 만들어 한 번만 표시",
	"checked by %s":                        "%s에서 확인",
	"User, robot or group":                 "사용자, 로봇 또는 그룹",
	"Is it allowed?":                       "허용되나요?",
	"Yes,":                                 "예,",
	"by this grant:":                       "이 권한으로:",
	"No:":                                  "아니요:",
	"no grant allows it":                   "허용하는 권한이 없습니다",
	"deleting needs the right to pull too": "삭제하려면 pull 권한도 있어야 합니다",
	"there is no such user or robot":       "그런 사용자나 로봇이 없습니다",
	"the user or robot is disabled":        "사용이 중지된 사용자나 로봇입니다",
	"the robot has expired":                "만료된 로봇입니다",
	"the user's provider was removed":      "이 사용자의 인증 제공자가 제거되었습니다",

	"Signs in with":  "로그인 방법",
	"through groups": "그룹을 통해",
	"trust rules":    "신뢰 규칙",
	"secret":         "비밀키",
	"password":       "비밀번호",
	"No grants.":     "부여된 권한이 없습니다.",
	"No grants of its own, only those of its groups.": "직접 부여된 권한은 없고 그룹의 권한만 있습니다.",
	"team/app is one repository, team/** all below team, and ** all.": "team/app은 저장소 하나, team/**는 team 아래 " +
		"전체, **는 모든 저장소입니다.",
	"Remove %s with all grants? That can't be undone.": "%s 및 부여된 권한을 모두 제거할까요? 되돌릴 수 없습니다.",
	"The cluster checks all passwords itself. Run this on a node to add LDAP or OpenID Connect:": "클러스터가 모든 " +
		"비밀번호를 직접 확인합니다. LDAP이나 OpenID Connect를 추가하려면 노드에서 실행하세요:",

	"Secret of %s":                          "%s의 비밀키",
	"Password of %s":                        "%s의 비밀번호",
	"Copy it now. It can't be shown again.": "지금 복사하세요. 다시 표시할 수 없습니다.",
	"Log in with it":                        "이것으로 로그인하기",

	"Access control is off": "접근 제어가 꺼져 있습니다",
	"Everybody who reaches this registry can pull, push and delete.": "이 레지스트리에 연결할 수 있는 사람은 누구나 " +
		"pull, push, 삭제를 할 수 있습니다.",
	"Add an administrator on a node":     "노드에서 관리자 추가",
	"Turn it on again on a node":         "노드에서 다시 켜기",
	"From then on, clients must log in.": "그때부터 클라이언트는 로그인해야 합니다.",

	"Activity":     "활동",
	"on all nodes": "모든 노드",
	"without the lines of %s, which doesn't answer": "%s의 기록 제외 (응답 없음)",
	"Download CSV":   "CSV 내려받기",
	"Show":           "보기",
	"All":            "전체",
	"Changes":        "변경",
	"Refused":        "거부됨",
	"Pulls":          "pull",
	"User or robot":  "사용자 또는 로봇",
	"Filter":         "거르기",
	"Time":           "시간",
	"From":           "위치",
	"Earlier":        "이전 활동",
	"%s times":       "%s회",
	"on the node %s": "노드 %s에서 직접",
	"%s at %s":       "%s, 노드 %s",
	"Nodes record pulls if they run with --audit-pulls.": "노드를 --audit-pulls로 실행하면 pull도 기록합니다.",

	"Rolled back: %s points at %s again.":                         "되돌렸습니다. %s 태그가 다시 %s 이미지를 가리킵니다.",
	"Restored %s.":                                                "복원했습니다: %s",
	"Deleted %s. You can restore it from the trash.":              "삭제했습니다: %s. 휴지통에서 복원할 수 있습니다.",
	"Deleted %s of %s tags. You can restore them from the trash.": "태그 %[2]s개 중 %[1]s개를 삭제했습니다. 휴지통에서 복원할 수 있습니다.",
	"Renamed %s to %s.":                                           "%s 저장소의 이름을 %s(으)로 바꿨습니다.",
	"These rules no longer apply: %s.":                            "더 이상 적용되지 않는 규칙: %s",
	"These rules apply now: %s.":                                  "이제 적용되는 규칙: %s",
	"Saved the policy of %s.":                                     "%s 정책을 저장했습니다.",
	"Removed %s for good. Earlier backups and pulled copies are unchanged.": "" +
		"%s 이미지를 영구 삭제했습니다. 이전 백업과 이미 pull한 사본은 그대로입니다.",
	"Emptied the trash.": "휴지통을 비웠습니다.",
	"These layers stay, since other images have them too: %s.":   "다른 이미지에도 있어서 남는 레이어: %s",
	"These nodes remove their files when they return: %s.":       "돌아온 뒤에 파일을 삭제할 노드: %s",
	"Tags that were moved or deleted meanwhile were left alone.": "그사이에 옮겨지거나 삭제된 태그는 그대로 두었습니다.",

	"Pushes have stopped. Pulls work.": "push가 멈췄습니다. pull은 됩니다.",
	"The cluster needs attention.":     "클러스터를 확인해야 합니다.",
	"No answer from: %s.":              "응답하지 않는 노드: %s.",
	"Disk full or faulty: %s.":         "디스크가 가득 찼거나 고장 난 노드: %s.",
	"Not voting: %s.":                  "투표하지 않는 노드: %s.",
	"See the nodes":                    "노드 보기",

	"Point %s at %s again? Clients that pull this tag get that image from then on.": "" +
		"%s 태그를 %s 이미지로 되돌릴까요? 그 뒤로 이 태그를 pull하는 클라이언트는 그 이미지를 받습니다.",
	"Repositories below %s":       "%s 아래의 저장소",
	"Order of the tags":           "태그 순서",
	"Newest":                      "최신",
	"Delete selected":             "선택 삭제",
	"Select all":                  "모두 선택",
	"Select %s":                   "선택: %s",
	"Rename":                      "이름 변경",
	"Delete repository":           "저장소 삭제",
	"Delete 1 tag?":               "태그 1개를 삭제할까요?",
	"Delete %s tags?":             "태그 %s개를 삭제할까요?",
	"No tag is selected":          "선택한 태그가 없습니다",
	"Manifest":                    "매니페스트",
	"Show as JSON":                "JSON으로 보기",
	"Purge":                       "영구 삭제",
	"Remove for good":             "영구 삭제",
	"Empty the trash":             "휴지통 비우기",
	"Remove this image for good?": "이 이미지를 영구 삭제할까요?",
	"You can restore deleted tags from the trash.": "삭제한 태그는 휴지통에서 복원할 수 있습니다.",
	"Clients can no longer pull from the old name. Grants and policies don't move with the repository.": "" +
		"클라이언트는 이전 이름으로 pull할 수 없게 됩니다. 권한과 정책은 저장소를 따라 옮겨지지 않습니다.",
	"Delete %s with all its tags? You can restore it from the trash.": "" +
		"%s 저장소와 모든 태그를 삭제할까요? 휴지통에서 복원할 수 있습니다.",
	"It leaves all nodes at once, with its tags, its signatures and the layers that no other image has. " +
		"That can't be undone.": "" +
		"태그, 서명, 다른 이미지에 없는 레이어와 함께 모든 노드에서 바로 삭제됩니다. 되돌릴 수 없습니다.",
	"Remove everything in the trash of %s from all nodes? That can't be undone.": "" +
		"%s 저장소의 휴지통 내용을 모든 노드에서 삭제할까요? 되돌릴 수 없습니다.",
	"Remove everything in the trash of all repositories from all nodes? That can't be undone.": "" +
		"모든 저장소의 휴지통 내용을 모든 노드에서 삭제할까요? 되돌릴 수 없습니다.",

	"Policies":                   "정책",
	"Edit the policy":            "정책 편집",
	"Edit":                       "편집",
	"Add policy":                 "정책 추가",
	"Rules":                      "규칙",
	"Retention":                  "보존",
	"Other rules":                "다른 규칙",
	"the highest version":        "가장 높은 버전 1개",
	"the %s highest versions":    "가장 높은 버전 %s개",
	"Indexes":                    "인덱스",
	"may lack platforms":         "일부 플랫폼이 없어도 됨",
	"Keep the highest versions":  "가장 높은 버전 보관",
	"Keep the newest images":     "최신 이미지 보관",
	"Keep tags used within":      "최근에 사용한 태그 보관",
	"Keep these tags":            "보관할 태그",
	"Immutable tags":             "변경 불가 태그",
	"Time in the trash":          "휴지통 보관 기간",
	"Preview":                    "미리 보기",
	"Remove all rules":           "모든 규칙 제거",
	"Rules that end":             "끝나는 규칙",
	"Rules that begin":           "시작되는 규칙",
	"The form changes nothing.":  "바뀌는 내용이 없습니다.",
	"Tags that would be deleted": "삭제될 태그",
	"No tag would be deleted.":   "삭제될 태그가 없습니다.",

	"A number of releases, such as 10.":                           "릴리스의 개수입니다. 예: 10",
	"A number of images, by the time of their push.":              "push한 시간 순으로 센 이미지의 개수입니다.",
	"A time since the last push or pull, such as 30d.":            "마지막 push나 pull 이후의 기간입니다. 예: 30d",
	"Patterns with spaces between them, such as v* stable.":       "공백으로 구분한 패턴입니다. 예: v* stable",
	"How long deleted images can be restored, such as 14d.":       "삭제한 이미지를 복원할 수 있는 기간입니다. 예: 14d",
	"A size for all these repositories together, such as 500GiB.": "이 저장소들을 모두 합한 크기입니다. 예: 500GiB",
	"Accept indexes that lack some platforms":                     "일부 플랫폼이 없는 인덱스 허용",
	"%s of %s tags would be deleted.":                             "태그 %[2]s개 중 %[1]s개가 삭제됩니다.",
	"More tags exist than were looked at.":                        "확인하지 못한 태그가 더 있습니다.",
	"In %s, %s would be deleted and the lower version %s kept.":   "%s 저장소에서 %s 태그는 삭제되고 더 낮은 버전인 %s 태그는 남습니다.",
	"While access control is off, change policies on a node:":     "접근 제어가 꺼져 있는 동안에는 노드에서 정책을 바꾸세요:",
	"If one of these four is set, tags that none of them keeps are deleted.": "" +
		"이 넷 중 하나라도 설정하면 어느 규칙도 보관하지 않는 태그는 삭제됩니다.",
	"Each rule comes from the longest pattern that sets it. All quotas apply.": "" +
		"각 규칙은 그 규칙을 설정한 가장 긴 패턴을 따릅니다. 할당량은 모두 적용됩니다.",

	"Deleted":          "삭제",
	"Kept until":       "보관 기한",
	"whole repository": "저장소 전체",
	"New name":         "새 이름",

	"Kept":                "보관",
	"all tags":            "모든 태그",
	"the newest":          "최신 1개",
	"the %s newest":       "최신 %s개",
	"used in the last %s": "최근 %s 안에 사용",
	"%d days":             "%d일",
	"%d hours":            "%d시간",
	"Immutable":           "변경 불가",
	"Quota":               "할당량",
	"%s of %s":            "%s / %s",

	// upstreams
	"Upstreams":               "업스트림",
	"Upstream":                "업스트림",
	"Add upstream":            "업스트림 추가",
	"Prefix here":             "이곳의 접두사",
	"Hit rate":                "적중률",
	"offline":                 "오프라인",
	"fails":                   "실패",
	"copying":                 "복사 중",
	"about to copy":           "복사 대기",
	"incomplete":              "불완전",
	"copied %s":               "%s 복사함",
	"not asked yet":           "아직 요청 없음",
	"answers":                 "응답함",
	"%s of %s pulls left":     "pull %[2]s회 중 %[1]s회 남음",
	"1 pull left":             "pull 1회 남음",
	"%s pulls left":           "pull %s회 남음",
	"1 waiting move":          "대기 중인 이동 1개",
	"%s waiting moves":        "대기 중인 이동 %s개",
	"Waiting moves":           "대기 중인 이동",
	"Remove %s?":              "%s 업스트림을 제거할까요?",
	"Here":                    "이곳",
	"Served from here":        "이곳에서 제공",
	"Downloaded":              "내려받음",
	"New image":               "새 이미지",
	"Moves after":             "이동 시각",
	"Accept":                  "승인",
	"Last copy":               "마지막 복사",
	"Not copied":              "복사하지 못함",
	"Reason":                  "이유",
	"Settings":                "설정",
	"Allowed":                 "허용 범위",
	"Delay":                   "지연",
	"Size limit":              "크기 한도",
	"Copy ahead":              "미리 복사",
	"Interval":                "주기",
	"Test":                    "시험",
	"Copy now":                "지금 복사",
	"Registry":                "레지스트리",
	"More settings":           "설정 더 보기",
	"Tags to copy ahead":      "미리 복사할 태그",
	"Platforms to copy ahead": "미리 복사할 플랫폼",
	"Tags stay fresh for":     "확인 간격",
	"Timeout":                 "제한 시간",
	"CA certificate (PEM)":    "CA 인증서(PEM)",
	"Copy of":                 "원본",
	"About %d min to go.":     "약 %d분 남았습니다.",
	"The copy ended early:":   "복사가 중단되었습니다:",
	"Its repositories stay.":  "저장소는 그대로 남습니다.",
	"Saved the upstream %s.":  "%s 업스트림을 저장했습니다.",
	"%s answers in %s ms.":    "%s 업스트림이 %s ms 만에 응답합니다.",
	"%s points at %s now.":    "이제 %s 태그는 %s 이미지를 가리킵니다.",

	"Removed the upstream %s. Its repositories stay.": "" +
		"%s 업스트림을 제거했습니다. 저장소는 그대로 남습니다.",
	"Other registries that this one caches or copies.": "" +
		"이 레지스트리가 캐시하거나 복사하는 다른 레지스트리입니다.",
	"While access control is off, change upstreams on a node:": "" +
		"접근 제어가 꺼져 있는 동안에는 노드에서 업스트림을 바꾸세요:",
	"Pier copies once more before it removes the upstream. Stop the pushes to it now.": "" +
		"업스트림을 제거하기 전에 한 번 더 복사합니다. 지금 그쪽으로의 push를 멈추세요.",
	"Its copies become ordinary repositories. What is missing here stays missing.": "" +
		"복사본은 일반 저장소가 됩니다. 이곳에 없는 것은 더 이상 가져오지 않습니다.",
	"Remove although images are missing": "" +
		"빠진 이미지가 있어도 제거",
	"Nothing is fetched. Push or import the images that clients should get.": "" +
		"아무것도 가져오지 않습니다. 클라이언트가 받을 이미지를 push하거나 import하세요.",
	"The first failure was %s. Images that are here can still be pulled.": "" +
		"첫 실패: %s. 이곳에 있는 이미지는 계속 pull할 수 있습니다.",
	"%s of %s tags are done, and %s were downloaded.": "" +
		"태그 %[2]s개 중 %[1]s개를 마쳤고, 내려받은 양은 %[3]s입니다.",
	"%s of %s tags changed, and %s were downloaded.": "" +
		"태그 %[2]s개 중 %[1]s개가 바뀌었고, 내려받은 양은 %[3]s입니다.",
	"These tags have moved at the upstream. They keep their old images here until the delay ends.": "" +
		"업스트림에서 이동한 태그입니다. 지연이 끝날 때까지 이곳에서는 이전 이미지를 가리킵니다.",
	"These repositories were pushed here, so they are not copied: %s.": "" +
		"이곳에 push된 저장소는 복사하지 않습니다: %s.",
	"A host such as docker.io or old.lan:5000. A path can follow.": "" +
		"호스트입니다. 뒤에 경로를 붙일 수 있습니다. 예: docker.io, old.lan:5000",
	"Empty for the registry's name. With /, the copies keep their names.": "" +
		"비워 두면 레지스트리의 이름을 씁니다. /로 하면 복사본의 이름이 원본과 같습니다.",
	"Everyone that may pull the copies sees all that this user sees.": "" +
		"복사본을 pull할 수 있는 사람은 이 사용자가 보는 것을 모두 볼 수 있습니다.",
	"Use a token that can only pull.": "" +
		"pull만 할 수 있는 토큰을 쓰세요.",
	"Empty keeps the password. A new user or URL needs it again.": "" +
		"비워 두면 비밀번호를 유지합니다. 사용자나 URL을 바꾸면 다시 입력해야 합니다.",
	"How long a tag that moves upstream keeps its old image here, such as 3d.": "" +
		"업스트림에서 이동한 태그가 이곳에서 이전 이미지를 유지하는 기간입니다. 예: 3d",
	"Above this size, such as 500GiB, the least recently pulled copies are evicted.": "" +
		"이 크기를 넘으면 가장 오래전에 pull한 복사본부터 제거합니다. 예: 500GiB",
	"Repositories to copy before clients ask, such as ** or team/*.": "" +
		"클라이언트가 요청하기 전에 복사할 저장소입니다. 예: **, team/*",
	"Empty for all, or a list such as linux/amd64 linux/arm64.": "" +
		"비워 두면 모두 복사합니다. 예: linux/amd64 linux/arm64",
	"How often to copy ahead. The default is 1h.": "" +
		"미리 복사하는 주기입니다. 기본값: 1h",
	"Empty for all repositories, or patterns such as library/*.": "" +
		"비워 두면 모든 저장소를 허용합니다. 예: library/*",
	"How long an answer about a tag is used. The default is 1m.": "" +
		"태그에 대한 응답을 다시 쓰는 기간입니다. 기본값: 1m",
	"How long a pull waits for each answer. The default is 3s.": "" +
		"pull이 각 응답을 기다리는 시간입니다. 기본값: 3s",
	"Only if the registry isn't at the host in its name.": "" +
		"레지스트리가 이름의 호스트에 있지 않을 때만 입력하세요.",
	"Offline: fetch nothing, and take pushes": "" +
		"오프라인: 가져오지 않고 push를 받음",
	"This repository comes from the upstream %s, and takes no pushes. The list shows only the tags that are here.": "" +
		"이 저장소는 %s 업스트림의 복사본이며 push를 받지 않습니다. 목록에는 이곳에 있는 태그만 나옵니다.",
}
