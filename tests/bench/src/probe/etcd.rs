//! etcd's leases as sessions, through its JSON gateway, with the defaults of each request.

use serde_json::{Value, json};

use super::{
    dialogue::Result,
    http::{Http, Server},
    store::{Kind, Query, Store},
};

pub(super) struct Lease {
    http: Http,
    id: Value,
    /// The path and the body of the request that ends the last claim.
    release: Option<(&'static str, Value)>,
}

impl Lease {
    fn call(&mut self, path: &str, body: &Value) -> Result<Value> {
        Ok(serde_json::from_slice(&self.http.fetch(path, Some(body))?)?)
    }

    fn entry(&self, name: &str) -> Value {
        json!({"key": base64(name), "value": base64("v"), "lease": self.id})
    }
}

impl Store for Lease {
    const SERVER: Server = Server::Etcd;

    fn open() -> Result<Self> {
        let mut lease = Self {
            http: Http::new(Self::SERVER)?,
            id: Value::Null,
            release: None,
        };
        lease.id = lease.call("/v3/lease/grant", &json!({"TTL": 60}))?["ID"].take();
        Ok(lease)
    }

    fn claim(&mut self, kind: Kind, name: &str) -> Result {
        let mut named = json!({"name": base64(name), "lease": self.id});
        self.release = Some(match kind {
            Kind::Lock => {
                let answer = self.call("/v3/lock/lock", &named)?;
                ("/v3/lock/unlock", json!({"key": answer["key"]}))
            }
            Kind::Election => {
                named["value"] = base64("v").into();
                let answer = self.call("/v3/election/campaign", &named)?;
                ("/v3/election/resign", json!({"leader": answer["leader"]}))
            }
            Kind::Entry => {
                self.call("/v3/kv/put", &self.entry(name))?;
                ("/v3/kv/deleterange", json!({"key": base64(name)}))
            }
        });
        Ok(())
    }

    fn release(&mut self) -> Result {
        let (path, body) = self.release.take().ok_or("nothing is held")?;
        self.call(path, &body).map(drop)
    }

    fn register(&mut self, names: &[String]) -> Result {
        for names in names.chunks(TRANSACTION_MAX) {
            let put = |name: &String| json!({"request_put": self.entry(name)});
            let puts: Vec<_> = names.iter().map(put).collect();
            self.call("/v3/kv/txn", &json!({"success": puts}))?;
        }
        Ok(())
    }

    fn renew(&mut self) -> Result {
        self.call("/v3/lease/keepalive", &json!({"ID": self.id}))
            .map(drop)
    }

    fn close(mut self) -> Result {
        self.call("/v3/lease/revoke", &json!({"ID": self.id}))
            .map(drop)
    }

    fn request(query: Query<'_>) -> (String, Option<Value>) {
        // No name has a character above this one.
        let range =
            |prefix| json!({"key": base64(prefix), "range_end": base64(&format!("{prefix}~"))});
        let (path, body) = match query {
            Query::Status => ("/v3/maintenance/status", json!({})),
            Query::Leader(name) => ("/v3/election/leader", json!({"name": base64(name)})),
            Query::Entry(name) => ("/v3/kv/range", json!({"key": base64(name)})),
            Query::Entries(prefix) => ("/v3/kv/range", range(prefix)),
            Query::Watch(prefix) => ("/v3/watch", json!({"create_request": range(prefix)})),
        };
        (path.to_owned(), Some(body))
    }
}

fn base64(text: &str) -> String {
    data_encoding::BASE64.encode(text.as_bytes())
}

/// etcd's default limit on the operations of one transaction.
const TRANSACTION_MAX: usize = 128;
