//! The steps with which `holdfast test` passes variables by name, and keeps their values out of what it submits.

use super::TestCommand;
use super::run::{GIVE_UP, Run};
use crate::differences::variables::ALWAYS_PASSED;
use crate::variables::Passed;
use cli_base::CliError;
use runners::Listing;

impl TestCommand {
    /// The names of all variables that were given, with or without a value.
    pub fn env_names(&self) -> Vec<String> {
        self.env.iter().map(|option| option.name().to_owned()).collect()
    }

    /// Reads the values of the variables that are passed by name, and checks that the other options allow for them.
    pub(super) fn read_passed(&mut self) -> Result<(), CliError> {
        self.passed = Passed::read(&self.env)?;
        if self.detach {
            self.passed.refuse_without_client("leave out --detach")?;
        }

        let given = self.env_names();
        for name in ALWAYS_PASSED.into_iter().filter(|name| !given.iter().any(|given| given == name)) {
            self.passed.refuse_in(name, std::env::var(name).ok().as_slice())?;
        }
        self.passed.mask().apply(&mut self.name);
        self.passed.refuse_in("the runner's arguments", &self.arguments)
    }

    /// Gives the leader the values, and names the workers that can't take them. Fails if no other worker is expected.
    pub(super) async fn offer_passed(&self, run: &Run<'_>) -> Result<(), CliError> {
        self.passed.offer(run.client, &run.run_id, GIVE_UP, run.screen).await?;

        let outdated = self.passed.describe_outdated_workers(run.client, &run.requirements).await;
        let Some(outdated) = outdated else { return Ok(()) };
        if run.workers.slots() == 0 && self.wait_for_workers.is_none() {
            return Err(CliError::CouldNotTell(format!("no worker can run these tests; {outdated}")));
        }
        run.screen.remark(&outdated);
        Ok(())
    }

    /// Hides the values in what the runner has said on this machine. Fails if one is where it can't be hidden.
    pub(super) fn hide_passed(&self, run: &Run<'_>, listing: &mut Listing) -> Result<(), CliError> {
        let errors = listing.broken.iter_mut().flat_map(|error| [&mut error.message, &mut error.output]);
        self.passed.mask().apply(errors);

        let names: Vec<&String> = listing.tests.iter().map(|listed| &listed.test).collect();
        self.passed.refuse_in("the name of a test", &names)?;
        self.passed.refuse_in("what conftest.py gives to pytest's workers", &[&run.context.from_controller])
    }
}
