// Driver.cs - the driver for .NET's HTTP/2 client, on which Grpc.Net.Client runs.  It frames
// the messages itself, so it needs no NuGet package.  See ../README.md.
//
// SPDX-License-Identifier: Apache-2.0
using System.Buffers.Binary;
using System.IO.Compression;
using System.Net;
using System.Security.Cryptography.X509Certificates;
using System.Threading.Channels;

var handler = new SocketsHttpHandler { UseProxy = false };
if (args.Length > 1)
    handler.SslOptions.CertificateChainPolicy = new() {
        TrustMode = X509ChainTrustMode.CustomRootTrust,
        RevocationMode = X509RevocationMode.NoCheck,
        CustomTrustStore = { X509CertificateLoader.LoadCertificateFromFile(args[1]) },
    };
var client = new HttpClient(handler) {
    BaseAddress = new Uri((args.Length > 1 ? "https://" : "http://") + args[0]),
};
Call stream = null;
while (Console.ReadLine()?.Split(' ') is { } words) {
    switch (words[0]) {
    case "unary":
        Console.WriteLine(string.Join('\n', await Task.WhenAll(Enumerable
            .Range(0, int.Parse(words[3])).Select(_ => Unary(words[1], words[2], words[4])))));
        break;
    case "open": stream = new Call(client, words[1], int.Parse(words[2]), false); break;
    case "send": stream.Send(words[1]); break;
    case "close": stream.Close(); break;
    case "cancel": stream.Cancel(); break;
    case "receive": Console.WriteLine(await stream.Receive()); break;
    }
}

async Task<string> Unary(string path, string request, string mode)
{
    var call = new Call(client, path, 60000, mode == "gzip");
    call.Send(request);
    call.Close();
    await Task.Yield();
    if (mode == "cancel")
        call.Cancel();
    string first = await call.Receive();
    string last = first.StartsWith("0 ") ? await call.Receive() : first;
    return last == "end" ? first : last;
}

class Call : HttpContent
{
    readonly Channel<byte[]> requests = Channel.CreateUnbounded<byte[]>();
    readonly CancellationTokenSource cancel;
    readonly Task<HttpResponseMessage> pending;
    readonly bool gzip;
    readonly DateTime deadline;

    public Call(HttpClient client, string path, int timeoutMs, bool gzip)
    {
        this.gzip = gzip;
        deadline = DateTime.UtcNow.AddMilliseconds(timeoutMs);
        cancel = new(timeoutMs + 20);
        Headers.ContentType = new("application/grpc");
        pending = client.SendAsync(new HttpRequestMessage(HttpMethod.Post, path) {
            Version = HttpVersion.Version20,
            VersionPolicy = HttpVersionPolicy.RequestVersionExact,
            Headers = {
                { "te", "trailers" },
                { "grpc-timeout", $"{timeoutMs}m" },
                { "grpc-encoding", gzip ? "gzip" : "identity" },
            },
            Content = this,
        }, HttpCompletionOption.ResponseHeadersRead, cancel.Token);
    }

    public void Close() => requests.Writer.Complete();

    public void Cancel()
    {
        cancel.Cancel();
        if (pending.IsCompletedSuccessfully)
            pending.Result.Dispose();
    }

    public void Send(string hex)
    {
        var buffer = new MemoryStream();
        buffer.Write([Convert.ToByte(gzip), 0, 0, 0, 0]);
        using (Stream body = gzip ? new GZipStream(buffer, CompressionMode.Compress) : buffer)
            body.Write(Convert.FromHexString(hex));
        byte[] message = buffer.ToArray();
        BinaryPrimitives.WriteInt32BigEndian(message.AsSpan(1), message.Length - 5);
        requests.Writer.TryWrite(message);
    }

    public async Task<string> Receive()
    {
        try {
            var response = await pending;
            var body = await response.Content.ReadAsStreamAsync();
            var prefix = new byte[5];
            if (response.Headers.Contains("grpc-status"))
                return Status(response.Headers);
            if (await body.ReadAtLeastAsync(prefix, 5, false, cancel.Token) == 0)
                return Status(response.TrailingHeaders);
            var message = new byte[BinaryPrimitives.ReadInt32BigEndian(prefix.AsSpan(1))];
            await body.ReadExactlyAsync(message, cancel.Token);
            return "0 " + Convert.ToHexString(prefix[0] == 0 ? message : Decompress(message));
        } catch (Exception error) {
            int code = DateTime.UtcNow >= deadline ? 4 : cancel.IsCancellationRequested ? 1 : 14;
            return $"{code} {error.GetBaseException().Message.ReplaceLineEndings(" ")}";
        }
    }

    static byte[] Decompress(byte[] message)
    {
        var plain = new MemoryStream();
        new GZipStream(new MemoryStream(message), CompressionMode.Decompress).CopyTo(plain);
        return plain.ToArray();
    }

    static string Status(System.Net.Http.Headers.HttpHeaders headers)
    {
        string code = headers.GetValues("grpc-status").Single();
        return code == "0" ? "end"
            : $"{code} {Uri.UnescapeDataString(headers.GetValues("grpc-message").Single())}";
    }

    protected override async Task SerializeToStreamAsync(Stream body, TransportContext context)
    {
        await body.FlushAsync();
        await foreach (byte[] message in requests.Reader.ReadAllAsync(cancel.Token)) {
            await body.WriteAsync(message);
            await body.FlushAsync();
        }
    }

    protected override bool TryComputeLength(out long length)
    {
        length = 0;
        return false;
    }
}
