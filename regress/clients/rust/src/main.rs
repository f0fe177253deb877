// main.rs - the driver for tonic, on which the etcd-client crate runs.  See ../../README.md.
//
// SPDX-License-Identifier: Apache-2.0
use std::{error::Error, time::Duration};

use bytes::{Buf, BufMut};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::{task::JoinHandle, time::timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::codec::{Codec, CompressionEncoding::Gzip, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Certificate, Channel, ClientTlsConfig};
use tonic::{Request, Status, client::Grpc};

/// Sends bytes unchanged, and turns a response into its output line.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = String;
    type Encoder = Raw;
    type Decoder = Raw;
    fn encoder(&mut self) -> Raw {
        Raw
    }
    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;
    fn encode(&mut self, request: Vec<u8>, out: &mut EncodeBuf) -> Result<(), Status> {
        out.put_slice(&request);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = String;
    type Error = Status;
    fn decode(&mut self, bytes: &mut DecodeBuf) -> Result<Option<String>, Status> {
        Ok(Some(format!(
            "0 {}",
            hex::encode(bytes.copy_to_bytes(bytes.remaining()))
        )))
    }
}

fn failure(status: Status) -> String {
    format!("{} {}", status.code() as i32, status.message())
}

async fn unary(mut client: Grpc<Channel>, path: String, request: Vec<u8>, mode: String) -> String {
    if mode == "gzip" {
        client = client.send_compressed(Gzip).accept_compressed(Gzip);
    }
    client.ready().await.unwrap();
    let call = client.unary(Request::new(request), path.parse().unwrap(), Raw);
    let patience = Duration::from_millis(if mode == "cancel" { 1 } else { 60000 });
    match timeout(patience, call).await {
        Ok(result) => result.map_or_else(failure, |response| response.into_inner()),
        Err(_) => "1 cancelled".into(),
    }
}

struct Stream {
    requests: Option<UnboundedSender<Vec<u8>>>,
    responses: UnboundedReceiver<String>,
    task: JoinHandle<()>,
}

fn open(mut client: Grpc<Channel>, path: String, limit: Duration) -> Stream {
    let (requests, outgoing) = unbounded_channel();
    let (incoming, responses) = unbounded_channel();
    let task = tokio::spawn(async move {
        let call = async {
            client.ready().await.unwrap();
            let mut request = Request::new(UnboundedReceiverStream::new(outgoing));
            request.set_timeout(limit);
            let mut stream = client
                .streaming(request, path.parse().unwrap(), Raw)
                .await?;
            while let Some(response) = stream.get_mut().message().await? {
                incoming.send(response).ok();
            }
            Ok("end".to_string())
        };
        incoming.send(call.await.unwrap_or_else(failure)).ok();
    });
    Stream {
        requests: Some(requests),
        responses,
        task,
    }
}

async fn run(args: Vec<String>) -> Result<(), Box<dyn Error>> {
    let endpoint = match args.get(2) {
        None => Channel::from_shared(format!("http://{}", args[1]))?,
        Some(ca) => Channel::from_shared(format!("https://{}", args[1]))?.tls_config(
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(std::fs::read(ca)?)),
        )?,
    };
    let client = Grpc::new(endpoint.connect().await?);
    let mut stream: Option<Stream> = None;
    for line in std::io::stdin().lines() {
        match (&line?.split(' ').collect::<Vec<_>>()[..], &mut stream) {
            (&["unary", path, request, count, mode], _) => {
                let request = hex::decode(request)?;
                let calls: Vec<_> = (0..count.parse()?)
                    .map(|_: u32| unary(client.clone(), path.into(), request.clone(), mode.into()))
                    .map(tokio::spawn)
                    .collect();
                for call in calls {
                    println!("{}", call.await?);
                }
            }
            (&["open", path, ms], _) => {
                stream = Some(open(
                    client.clone(),
                    path.into(),
                    Duration::from_millis(ms.parse()?),
                ))
            }
            (["send", request], Some(s)) => {
                s.requests.as_ref().unwrap().send(hex::decode(request)?)?
            }
            (["close"], Some(s)) => s.requests = None,
            (["cancel"], Some(s)) => {
                s.task.abort();
                s.requests = None;
            }
            (["receive"], Some(s)) => println!("{}", s.responses.recv().await.unwrap()),
            _ => return Err("unknown command".into()),
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    tokio::runtime::Runtime::new()?.block_on(run(std::env::args().collect()))
}
