//! The permissions that a table file needs: ACLs on its topic, and access to its catalog.

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use towpath_api::exit;
use towpath_env::Problem;
use towpath_linker::link::access::permissions::known_principal;
use towpath_linker::tables::grant;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::gates::quoted;
use towpath_plans::table::TableFile;

use super::Arguments;
use crate::commands::link::text_of;
use crate::commands::table::is_table_file;
use crate::plan::refused;
use crate::rendered::Rendered;
use crate::setup::config_beside;

pub fn is_table(path: &Path) -> bool {
    text_of(path).is_ok_and(|text| is_table_file(&text))
}

pub(super) fn run(arguments: &Arguments) -> Result<Rendered> {
    if arguments.apply || arguments.deny || !arguments.files.iter().all(|path| is_table(path)) {
        let fix = "pass only table files, without --apply and --deny, and run the printed commands";
        return Err(Problem::new("the permissions of tables are printed separately", fix).into());
    }
    let config = arguments.config.clone().or_else(|| config_beside(arguments.files.first()?));
    let config = config.as_deref().map(ServiceConfig::read).transpose()?;
    let mut lines = vec![
        "# With allow.everyone.if.no.acl.found=true, the first ACL on a topic denies all other users."
            .to_owned(),
    ];
    let mut documents = Vec::new();
    for path in &arguments.files {
        let text = text_of(path)?;
        let file = match TableFile::from_yaml(&text.file, &text.yaml) {
            Ok(file) => file,
            Err(error) => return Ok(refused(&error)),
        };
        let client = config.as_ref().map(|config| config.client(&file.cluster)).transpose()?;
        let mut bootstrap = client.as_ref().map_or("ADDRESS".to_owned(), |client| client.bootstrap.join(","));
        bootstrap
            .extend(arguments.source_admin.iter().map(|file| format!(" --command-config {}", quoted(file))));
        let principal = client.as_ref().and_then(known_principal);
        let command = grant(&file.topic, &bootstrap, principal.as_deref().unwrap_or("User:SERVICE"));
        let storage = match config.as_ref().and_then(|config| config.catalogs.get(&file.catalog)?.embedded()) {
            Some(url) => format!("list, read, write and delete below {0}/{1}/{2}/, and for `towpath doctor` below {0}/probe/", url.trim_end_matches('/'), file.namespace(), file.name()),
            None => "create the namespace and the table, load it and commit to it; list, read, write and delete its files".to_owned(),
        };
        lines.push(format!("\n# Before `towpath table apply` of {}:", file.table));
        lines.push(match principal {
            Some(_) => command.clone(),
            None => format!(
                "# Replace the placeholders in the next command, or pass --config SERVICE_FILE.\n# {command}"
            ),
        });
        lines.push(format!("# In its catalog, the service must be able to {storage}"));
        lines
            .push("# In a bucket, an erasure also lists and aborts incomplete multipart uploads.".to_owned());
        documents.push(
            json!({ "table": file.table, "cluster": file.cluster, "command": command, "storage": storage }),
        );
    }
    Ok(Rendered { text: lines.join("\n"), document: json!({ "tables": documents }), exit_code: exit::DONE })
}
