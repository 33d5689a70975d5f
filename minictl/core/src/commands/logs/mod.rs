//! `minictl logs`: prints the logs of one or many containers, the retained logs of deleted pods, or the access log of a
//! site (an Ingress or route).

mod deleted;
mod ingress;
mod lines;
mod requests;

pub use lines::LineBuffer;
pub use requests::LogsArgs;

use std::io::IsTerminal;

use bytes::Bytes;
use minipod_client::{ClientError, Logs};
use minipod_proto::v1::LogsRequest;
use tokio::sync::mpsc;

use crate::connection::Connection;
use crate::console::{print_bytes, print_stderr};
use crate::error::CliError;
use crate::view::text::{self, LogFilter};

/// Maximum number of log chunks in the queue between the connections and standard output. With this many, neither side
/// has to wait for a task switch.
const QUEUED_CHUNKS: usize = 16;

/// Prints logs. On a terminal, control characters other than colour codes are escaped. With `--raw` or without a
/// terminal, the output is unmodified.
pub async fn run(connection: &Connection, options: &LogsArgs) -> Result<(), CliError> {
    if let Some(served) = options.pod.as_deref().and_then(crate::gateway::sites::RouteObject::parse) {
        return ingress::run(connection, options, served).await;
    }

    if options.output.is_some() && !options.lists_deleted_pods() {
        let hint = "use -o json with ingress/NAME, a route, or --list";
        return Err(CliError::usage("-o json: a container's log is printed as the container wrote it", hint));
    }

    let mut output = LogOutput::new(options.raw);
    let printed = if options.wants_deleted_pods() {
        deleted::run(connection, options, &mut output).await
    } else if let Err(error) = of_containers(connection, options, &mut output).await {
        deleted::fall_back(connection, options, error, &mut output).await
    } else {
        Ok(())
    };
    printed.and(output.finish())
}

async fn of_containers(connection: &Connection, options: &LogsArgs, output: &mut LogOutput) -> Result<(), CliError> {
    let requests = requests::all(connection, options).await?;
    if !options.follow || requests.len() == 1 {
        for request in requests {
            let logs = connection.client.logs(request.clone()).await;
            print_log(logs, &request, LineBuffer::new(options.prefix_of(&request)), options, output).await?;
        }
        return Ok(());
    }

    if requests.len() > options.max_log_requests {
        let most = options.max_log_requests;
        return Err(CliError::usage(
            format!("{} containers are meant, and {most} logs are followed at most", requests.len()),
            format!("choose fewer, or allow more: --max-log-requests={}", requests.len()),
        ));
    }

    let (sender, mut chunks) = mpsc::channel(QUEUED_CHUNKS);
    for request in requests {
        let lines = LineBuffer::whole(options.prefix_of(&request));
        match connection.client.logs(request.clone()).await {
            Ok(logs) => drop(tokio::spawn(follow(logs, lines, request, sender.clone()))),
            Err(error) if options.ignore_errors => report_log_error(&request, &error),
            Err(error) => return Err(error.into()),
        }
    }

    drop(sender);
    let mut failure = None;
    while let Some(chunk) = chunks.recv().await {
        match chunk {
            Ok(chunk) => output.print(&chunk)?,
            // The other logs continue. The first error is returned at the end, for the exit code.
            Err(error) => failure = failure.or(Some(error)),
        }
    }

    failure.filter(|_| !options.ignore_errors).map_or(Ok(()), |error| Err(error.into()))
}

/// Prints one log until it ends. `logs` is the response to `request`.
async fn print_log(
    logs: Result<Logs, ClientError>,
    request: &LogsRequest,
    mut lines: LineBuffer,
    options: &LogsArgs,
    output: &mut LogOutput,
) -> Result<(), CliError> {
    let error = match logs {
        Ok(mut logs) => loop {
            match logs.next().await {
                Ok(Some(chunk)) => output.print(&lines.push(&chunk))?,
                Ok(None) => return output.print(&lines.finish()),
                Err(error) => break error,
            }
            warn_of_missed_lines(request, &mut logs);
        },
        Err(error) => error,
    };

    output.print(&lines.finish())?;
    if !options.ignore_errors {
        return Err(error.into());
    }

    report_log_error(request, &error);
    Ok(())
}

/// Warns about lines that log rotation has deleted before they were read.
pub fn warn_of_missed_lines(request: &LogsRequest, logs: &mut Logs) {
    let missed = logs.take_missed_lines();
    if missed > 0 {
        let container = format!("{}/{}", request.pod, request.container);
        let container = text::line(&container);
        print_stderr!(
            "{missed} lines of {container} were rotated away before they could be read; its node keeps more with --container-log-max-size"
        );
    }
}

/// Reports that a log has ended with an error.
fn report_log_error(request: &LogsRequest, error: &ClientError) {
    let what = format!("{}/{}", request.pod, request.container);
    print_stderr!("error: the log of {} has ended: {}", text::line(&what), text::line(&error.to_string()));
}

/// Sends the chunks of one log to the task that prints all logs.
async fn follow(
    mut logs: Logs,
    mut lines: LineBuffer,
    request: LogsRequest,
    sender: mpsc::Sender<Result<Bytes, ClientError>>,
) {
    loop {
        let (chunk, last) = match logs.next().await {
            Ok(Some(chunk)) => {
                warn_of_missed_lines(&request, &mut logs);
                (lines.push(&chunk), false)
            }
            Ok(None) => (lines.finish(), true),
            Err(error) => {
                report_log_error(&request, &error);
                // Sending fails only when minictl no longer prints logs. Then nobody needs the error.
                let _ = sender.send(Err(error)).await;
                return;
            }
        };
        if sender.send(Ok(chunk)).await.is_err() || last {
            return;
        }
    }
}

/// Standard output, with a filter for control characters if there is a terminal.
pub struct LogOutput {
    filter: Option<LogFilter>,
}

impl LogOutput {
    /// With `is_raw`, control characters pass even on a terminal.
    pub fn new(is_raw: bool) -> LogOutput {
        LogOutput { filter: (std::io::stdout().is_terminal() && !is_raw).then(LogFilter::default) }
    }

    /// Prints a part of a log.
    pub fn print(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        match &mut self.filter {
            Some(filter) => print_bytes(&filter.push(bytes)),
            None => print_bytes(bytes),
        }
    }

    /// Prints what is still buffered.
    pub fn finish(self) -> Result<(), CliError> {
        self.filter.map_or(Ok(()), |mut filter| print_bytes(&filter.finish()))
    }
}
