//! The summary of invocations.

use super::*;

#[tokio::test]
async fn a_page_leads_to_the_next_one() {
    let api = api();
    let id = known_id().to_string();
    let path = "/api/v1/invocations/summary";
    check(
        api.get(path).await,
        &id,
        expect![[r#"
        200 {"counts":[{"service":"counter","status":"completed","count":7}],"latest":[{"id":"ID","target":"counter/k/add","service":"counter","key":"k","handler":"add","status":"completed","created_at":"1970-01-01T00:00:00.000000000Z","modified_at":"1970-01-01T00:00:00.001000000Z","deployment":null,"retry_count":0,"next_retry_at":null,"last_failure":"[500] oh","last_failure_error_code":"RT0007","completion_result":"failure","completion_failure":"[409] killed"}],"complete":true,"next":"5.ID"}
    "#]],
    );
    let next = format!("{path}?service=counter&status=paused&limit=1000&order=oldest&before=5.{id}");
    assert_eq!(api.get(&next).await.0, 200);
    let asked = api.asked.lock().unwrap().pop().unwrap();
    let expected = SummaryFilter {
        service: Some("counter".to_owned()),
        status: Some(InvocationStatus::Paused),
        before: Some(Listed { created_at: Timestamp(5), id: known_id() }),
        limit: 200,
        oldest_first: true,
        lists_invoked: false,
        counts_resting: false,
        counts_troubles: false,
        ranking: None,
    };
    assert_eq!(asked, format!("{expected:?}"));
    for invalid in ["status=odd", "before=5", "before=x.y", "limit=x", "order=x"] {
        let (status, _) = api.get(&format!("{path}?{invalid}")).await;
        assert_eq!(status, 400, "{invalid}");
    }
}
